//! The highest request ids that have arrived from one caller, which a drain announces.
//!
//! [Direct](super::is_direct) requests arrive in order only within their method, so each method has an id of
//! its own. Methods whose hashes agree in the low 16 bits share one, which bounds the table. The caller then
//! merely learns the fate of fewer requests.

use crate::wire::session::RouteHash;
use crate::wire::{Reader, WriteExt, Writer};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LastIds {
    /// The highest id of the requests that are not direct.
    pub(super) indirect: i64,
    pub(super) direct: DirectIds,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DirectIds {
    /// The highest id from before a separation, whose method is forgotten.
    pub(super) earlier: i64,
    /// The highest id since then, by [`method_key`].
    pub(super) by_method: BTreeMap<u16, i64>,
}

/// Returns the key of a method in [`DirectIds::by_method`].
pub(super) fn method_key(method: RouteHash) -> u16 {
    method as u16
}

impl LastIds {
    /// Returns whether the request `id` may have arrived. `method` is its route if it is direct.
    pub(super) fn covers(&self, id: i64, method: Option<RouteHash>) -> bool {
        let Some(method) = method else { return id <= self.indirect };
        let last = self.direct.by_method.get(&method_key(method));
        id <= self.direct.earlier || last.is_some_and(|last| id <= *last)
    }

    /// Returns `None` if the input is malformed.
    pub(super) fn read(r: &mut Reader) -> Option<Self> {
        let indirect = r.clong("id").ok()?;
        let earlier = r.clong("id").ok()?;
        let count = r.clong("count").ok()?;
        let mut by_method = BTreeMap::new();
        for _ in 0..r.count(count, 3, "count").ok()? {
            by_method.insert(r.u16("method").ok()?, r.clong("id").ok()?);
        }
        Some(Self { indirect, direct: DirectIds { earlier, by_method } })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.clong(self.indirect);
        out.clong(self.direct.earlier);
        out.clong(self.direct.by_method.len() as i64);
        for (method, id) in &self.direct.by_method {
            out.u16(*method);
            out.clong(*id);
        }
    }
}
