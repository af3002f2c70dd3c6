//! Parsing of probe requests: whitespace-separated words, preceded by a digest of the passcode if
//! one is configured.

use sha1::{Digest, Sha1};

/// Maximum length of a request, in bytes. Longer requests are truncated.
pub(super) const LIMIT: usize = 10_000;
/// Maximum number of words processed per request.
const MAX_WORDS: usize = 64;
/// Length in bytes of the fields that JGroups' Probe sends before the passcode digest: an i64 and
/// an f64, which are ignored, and the digest's length as an i32.
const PREFIX: usize = 8 + 8 + 4;
/// Length of the SHA-1 digest, in bytes.
const DIGEST: usize = 20;
/// Length in bytes of the binary fields that precede the text if a passcode is configured.
pub(super) const AUTHENTICATION_LEN: usize = PREFIX + DIGEST;

/// A probe request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// Cluster name patterns, in which `*` matches any text. A member responds only if all of them
    /// match.
    pub(super) clusters: Vec<String>,
    /// The requested keys.
    pub(super) keys: Vec<String>,
}

impl Request {
    /// Parses a request. Returns `None` if it is not UTF-8 or lacks a valid passcode digest.
    pub(super) fn parse(bytes: &[u8], passcode: Option<&str>) -> Option<Request> {
        let bytes = bytes.get(..LIMIT.min(bytes.len()))?;
        let text = match passcode {
            Some(passcode) => verify_passcode(bytes, passcode)?,
            None => bytes,
        };
        let text = std::str::from_utf8(text).ok()?;
        let mut request = Request { clusters: Vec::new(), keys: Vec::new() };
        for word in text.split_whitespace().take(MAX_WORDS) {
            match word.strip_prefix("cluster=") {
                Some(pattern) => request.clusters.push(pattern.to_owned()),
                None => request.keys.push(word.to_owned()),
            }
        }
        Some(request)
    }

    /// Returns whether members of `cluster` should respond.
    pub(super) fn is_for(&self, cluster: &str) -> bool {
        self.clusters.iter().all(|p| matches_pattern(&p.replace(".*", "*"), cluster))
    }
}

/// Verifies the passcode digest and returns the bytes after it. The digest is the SHA-1 of the
/// passcode alone; the fields that precede it are not hashed.
fn verify_passcode<'a>(bytes: &'a [u8], passcode: &str) -> Option<&'a [u8]> {
    let (prefix, rest) = bytes.split_at_checked(PREFIX)?;
    if prefix[16..] != (DIGEST as u32).to_be_bytes() {
        return None;
    }
    let (proof, text) = rest.split_at_checked(DIGEST)?;
    let expected = Sha1::digest(passcode.as_bytes());
    // Compare in constant time.
    let differences = proof.iter().zip(expected.iter()).fold(0, |all, (a, b)| all | (a ^ b));
    (differences == 0).then_some(text)
}

/// Returns whether `name` matches `pattern`, in which `*` matches any text.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = parts.next().and_then(|first| name.strip_prefix(first)) else { return false };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    let mut rest = rest;
    for part in middle {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_digest(passcode: &str, text: &str) -> Vec<u8> {
        let mut bytes = vec![7; 16];
        bytes.extend(20_u32.to_be_bytes());
        bytes.extend(Sha1::digest(passcode.as_bytes()));
        bytes.extend(text.as_bytes());
        bytes
    }

    #[test]
    fn cluster_patterns_are_separated_from_keys() {
        let r = Request::parse(b"jmx=UDP cluster=de*\r\n keys", None).expect("text");
        assert_eq!(r.keys, ["jmx=UDP", "keys"]);
        assert!(r.is_for("demo") && !r.is_for("other"));
    }

    #[test]
    fn cluster_pattern_allows_wildcards_anywhere() {
        assert!(
            matches_pattern("demo", "demo")
                && !matches_pattern("demo", "demos")
                && !matches_pattern("demo", "a demo")
        );
        assert!(
            matches_pattern("*", "")
                && matches_pattern("*mo", "demo")
                && matches_pattern("d*o", "demo")
                && matches_pattern("d*", "d")
        );
        assert!(!matches_pattern("a*a", "a"), "prefix and suffix must not overlap");
    }

    #[test]
    fn request_requires_valid_passcode_digest() {
        let right = with_digest("secret", "keys");
        assert!(Request::parse(&right, Some("secret")).is_some_and(|r| r.keys == ["keys"]));
        assert!(Request::parse(&right, Some("other")).is_none());
        assert!(Request::parse(b"keys", Some("secret")).is_none());
        assert!(Request::parse(&right, None).is_none(), "the digest is not UTF-8");
    }
}
