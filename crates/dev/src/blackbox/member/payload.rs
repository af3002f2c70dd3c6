//! Payloads that identify their call and reveal any corruption.

use crate::blackbox::record::CallId;
use std::sync::LazyLock;

/// The size of the smallest payload that is not empty.
pub(super) const MIN_SIZE: usize = size_of::<CallId>();

/// The size of the largest payload: about twelve fragments.
pub(super) const MAX_SIZE: usize = 700_000;

static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut noise = vec![0; MAX_SIZE + usize::from(CallId::MAX)];
    fastrand::Rng::with_seed(0).fill(&mut noise);
    noise
});

/// Returns `id` followed by noise that depends on it, cut to `size` bytes (at most `MAX_SIZE`).
pub(super) fn generate(id: CallId, size: usize) -> Vec<u8> {
    let noise = &NOISE[id.into()..][..size.min(MAX_SIZE)];
    let mut payload = [&id.to_be_bytes(), noise].concat();
    payload.truncate(noise.len());
    payload
}

/// Returns the id of the send call that is encoded in the payload.
pub(super) fn call_id(payload: &[u8]) -> Option<CallId> {
    payload.first_chunk().copied().map(CallId::from_be_bytes)
}
