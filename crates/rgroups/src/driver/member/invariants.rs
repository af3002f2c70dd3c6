//! The checks of a member's state, which tests run between turns (docs/internals/testing.md).

use super::Member;
use rgroups_core::Uuid;
use rgroups_core::stack::invariants::Scope;

impl Member {
    pub(crate) fn address(&self) -> Uuid {
        self.shared.local.0
    }

    /// Starts to record receipts. Call it before the first delivery.
    pub(crate) fn enable_ledger(&mut self) {
        self.ledger.is_enabled = true;
    }

    /// Panics if the driver or a layer violates an invariant. No other thread may use the channel
    /// meanwhile.
    pub(crate) fn check_invariants(&mut self, scope: Scope) {
        self.shared.routes.check_invariants(scope);
        self.shared.commands.check_invariants(scope);
        if scope == Scope::AtRest {
            assert!(self.pending.is_empty(), "operations are pending at rest: {:?}", self.pending);
            self.ledger.check_settled();
        }
        let broken = self.node.stack_mut().check_invariants(scope);
        assert!(broken.is_empty(), "layers are inconsistent in scope {scope:?}: {broken:?}");
    }
}
