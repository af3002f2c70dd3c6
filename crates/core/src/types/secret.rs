//! Attribute values that must not be shown, and the masking of secrets in quoted input.

use super::attributes::AttrValue;
use alloc::string::String;
use secrecy::{ExposeSecret as _, SecretString};

/// A string that has no `Display`, is redacted by `Debug`, and is zeroed when it is dropped.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("(secret)")]
pub struct Secret(SecretString);

impl Secret {
    /// Returns the secret text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        self.0.expose_secret()
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// Compares two local settings. It is not constant-time, so neither may come from a peer.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.reveal() == other.reveal()
    }
}

impl Eq for Secret {}

impl AttrValue for Secret {
    const KIND: &'static str = "a secret text";
    fn parse(text: &str) -> Option<Self> {
        Some(text.into())
    }
    fn show(&self) -> String {
        String::from("(secret)")
    }
}

/// The path of a file with keys or certificates. It is [masked](mask) wherever it is shown, because
/// the content of the file may have been supplied in its place.
#[derive(Clone, PartialEq, Eq, derive_more::Debug, derive_more::Deref, derive_more::From)]
#[debug("{:?}", mask(_0))]
#[deref(forward)]
pub struct CredentialPath(String);

impl AttrValue for CredentialPath {
    const KIND: &'static str = "the path of a file";
    fn parse(text: &str) -> Option<Self> {
        Some(Self(text.into()))
    }
    fn show(&self) -> String {
        mask(self)
    }
}

/// The length of a cluster key in Base64, without its padding.
const KEY_DIGITS: usize = 43;

/// Replaces cluster keys, private keys, and URLs that may have credentials, by as many asterisks.
///
/// This is for input that an error must quote, such as a path, where a secret may have been
/// supplied by mistake.
#[must_use]
pub fn mask(text: &str) -> String {
    if let (Some(start), Some(end)) = (text.find("-----BEGIN"), text.rfind("PRIVATE KEY-----"))
        && let Some(pem) = text.get(start..end)
    {
        return mask(&text[..start]) + &pem.replace(|c| c != '\n', "*") + &mask(&text[end..]);
    }
    let mut masked = String::with_capacity(text.len());
    for piece in text.split_inclusive(char::is_whitespace) {
        let word = piece.trim_end();
        match word.split_once("://") {
            Some((scheme, rest)) if rest.contains(['@', '=']) => {
                masked.extend([scheme, "://", &"*".repeat(rest.chars().count())]);
                masked.push_str(&piece[word.len()..]);
            }
            Some(_) | None => masked.push_str(piece),
        }
    }
    mask_keys(&masked)
}

/// A run of Base64 digits counts as a key if it is long enough, and either is padded or has the
/// share of capital letters that sets random data apart from paths.
fn mask_keys(text: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/';
    let mut masked = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let run = piece.trim_end_matches(is_separator);
        let capitals = run.bytes().filter(u8::is_ascii_uppercase).count();
        if run.len() >= KEY_DIGITS && (piece.ends_with('=') || capitals * 8 >= run.len()) {
            masked.push_str(&"*".repeat(run.len()));
            masked.push_str(&piece[run.len()..]);
        } else {
            masked.push_str(piece);
        }
    }
    masked
}
