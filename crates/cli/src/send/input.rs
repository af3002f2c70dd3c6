//! The source of the messages that `send` transmits.

use crate::args::SendArgs;
use crate::failure::Failure;
use bytes::Bytes;
use std::ops::Range;
use tokio::io::{AsyncBufReadExt, BufReader, Split, Stdin};

/// Payloads that are still to be sent.
pub(super) enum Input {
    /// A file, or text from the command line.
    Single(Option<Bytes>),
    /// Generated messages of `size` bytes.
    Generated { numbers: Range<u64>, size: usize },
    /// Standard input, split at `\n`. All other bytes are preserved.
    Lines(Split<BufReader<Stdin>>),
}

impl Input {
    /// Opens the input that the arguments select.
    pub(super) fn open(args: &SendArgs) -> Result<Self, Failure> {
        Ok(if let Some(path) = &args.file {
            let content = std::fs::read(path)
                .map_err(|e| Failure::run(format!("cannot read {}: {e}", path.display())))?;
            Self::Single(Some(content.into()))
        } else if let Some(count) = args.count {
            Self::Generated { numbers: 0..count, size: args.size }
        } else if !args.text.is_empty() {
            Self::Single(Some(args.text.join(" ").into()))
        } else {
            Self::Lines(BufReader::new(tokio::io::stdin()).split(b'\n'))
        })
    }

    /// Returns the next payload, or `None` at the end of the input. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        match self {
            Self::Single(payload) => Ok(payload.take()),
            Self::Generated { numbers, size } => Ok(numbers.next().map(|n| generate(n, *size))),
            Self::Lines(lines) => match lines.next_segment().await {
                Ok(line) => Ok(line.map(Bytes::from)),
                Err(e) => Err(Failure::run(format!("cannot read standard input: {e}"))),
            },
        }
    }
}

/// Returns `size` bytes that start with `number` and continue with a pattern.
fn generate(number: u64, size: usize) -> Bytes {
    let mut payload = vec![number as u8; size];
    let prefix = size.min(8);
    payload[..prefix].copy_from_slice(&number.to_be_bytes()[8 - prefix..]);
    payload.into()
}
