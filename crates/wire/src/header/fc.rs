//! The header of the flow control protocols MFC and UFC.

use super::kinds::wire_kinds;
use crate::{Encode, Writer};

/// Flow control header. The amount of credit is in the message payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FcHeader {
    /// 1: grants credit.
    Replenish,
    /// 2: requests credit.
    CreditRequest,
}

wire_kinds!(FcHeader: u8, "flow control type", {
    Replenish = 1 "REPLENISH",
    CreditRequest = 2 "CREDIT_REQUEST",
});

/// Matches `FcHeader.writeTo`.
///
/// | bytes | field |
/// |-------|-------|
/// | 1 | 1 REPLENISH, 2 CREDIT_REQUEST |
impl Encode for FcHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(self.to_wire());
    }
}
