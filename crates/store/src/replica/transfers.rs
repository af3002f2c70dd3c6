//! The snapshots that other members are sending to this replica or reading from it.

use std::collections::BTreeMap;
use std::time::Duration;

use rgroups_wire::Uuid;

use super::error::Refusal;
use crate::Time;
use crate::message::Response;
use crate::state::{Decoder, Encoder, Snapshot};

/// A transfer that makes no progress for this long is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
struct Transfer {
    next_index: u64,
    used_at: Time,
    direction: Direction,
}

#[derive(Debug)]
enum Direction {
    Upload(Decoder),
    /// Has the response that follows the last chunk.
    Download(Encoder, Response),
}

/// At most one transfer per member.
#[derive(Debug, Default)]
pub(super) struct Transfers(BTreeMap<Uuid, Transfer>);

impl Transfers {
    fn take(&mut self, member: Uuid, index: u64) -> Option<Direction> {
        let transfer = self.0.remove(&member)?;
        (transfer.next_index == index).then_some(transfer.direction)
    }

    fn keep(&mut self, member: Uuid, index: u64, direction: Direction, now: Time) {
        self.0.insert(member, Transfer { next_index: index + 1, used_at: now, direction });
    }

    pub(super) fn upload(
        &mut self,
        (member, index): (Uuid, u64),
        chunk: &[u8],
        quota: u64,
        now: Time,
    ) -> Result<Response, Refusal> {
        let mut decoder = match self.take(member, index) {
            _ if index == 0 => Decoder::default(),
            Some(Direction::Upload(decoder)) => decoder,
            _ => return Err(Refusal::Interrupted),
        };
        decoder.push(chunk)?;
        if decoder.state_bytes() > quota {
            return Err(Refusal::QuotaExceeded { quota });
        }
        self.keep(member, index, Direction::Upload(decoder), now);
        Ok(Response::Uploaded)
    }

    pub(super) fn finish_upload(&mut self, member: Uuid) -> Result<Snapshot, Refusal> {
        match self.0.remove(&member).map(|transfer| transfer.direction) {
            Some(Direction::Upload(decoder)) => decoder.finish().map_err(Refusal::InvalidBackup),
            _ => Err(Refusal::Interrupted),
        }
    }

    pub(super) fn download(
        &mut self,
        (member, index): (Uuid, u64),
        source: impl FnOnce() -> Result<Snapshot, Refusal>,
        now: Time,
    ) -> Result<Response, Refusal> {
        let (mut encoder, end) = match self.take(member, index) {
            _ if index == 0 => {
                let snapshot = source()?;
                let end = Response::Done(snapshot.identity.id, snapshot.state.bytes());
                (Encoder::new(snapshot), end)
            }
            Some(Direction::Download(encoder, end)) => (encoder, end),
            _ => return Err(Refusal::Interrupted),
        };
        let Some(chunk) = encoder.next() else { return Ok(end) };
        self.keep(member, index, Direction::Download(encoder, end), now);
        Ok(Response::Chunk(chunk))
    }

    pub(super) fn expire(&mut self, now: Time) {
        self.0.retain(|_, transfer| now < transfer.used_at + IDLE_TIMEOUT);
    }
}
