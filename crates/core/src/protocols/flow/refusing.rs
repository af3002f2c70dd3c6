//! What leaves a line without being sent: for a view, or because its call has ended.

use crate::FlowEvent;
use super::FlowControl;
use super::send_queue::Waiting;
use crate::Cx;
use crate::Dir;
use crate::OpId;
use crate::SendRefusal;
use crate::Uuid;
use crate::Withdrawal;
use alloc::vec::Vec;

impl FlowControl {
    /// What was to leave in the view before and has not may not wait any longer.
    pub(super) fn refuse_bound(&mut self, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        let lines: Vec<Option<Uuid>> = self.lines.keys().copied().collect();
        for dest in lines {
            let Some(mut line) = self.lines.remove(&dest) else { continue };
            let taken = line.take_bound(cx.now, self.settings.max_block_time);
            self.put_back(dest, line, cx);
            for mut w in taken {
                self.forget(&w);
                cx.discard(&mut w.msg, SendRefusal::WouldBlock { by: Vec::new() });
            }
        }
        if was_full && !self.is_full() {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    pub(super) fn refuse_line(&mut self, dest: Option<Uuid>, why: &SendRefusal, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        let Some(mut line) = self.lines.remove(&dest) else { return };
        let all: Vec<Waiting> = line.take_all().collect();
        for mut w in all {
            self.forget(&w);
            cx.discard(&mut w.msg, why.clone());
        }
        self.put_back(dest, line, cx);
        if was_full {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }

    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let was_full = self.is_full();
        let lines: Vec<Option<Uuid>> = self.lines.keys().copied().collect();
        for dest in lines {
            let mut by = self.blockers(dest, cx.local());
            self.add_who_holds_back(dest, &mut by, cx);
            let Some(mut line) = self.lines.remove(&dest) else { continue };
            let taken = line.withdraw(op, cx.now, self.settings.max_block_time);
            self.put_back(dest, line, cx);
            let any = !taken.is_empty();
            for mut w in taken {
                self.forget(&w);
                let why = cause.refusal(|| by.clone());
                cx.discard(&mut w.msg, why);
            }
            if any {
                self.pump(dest, cx);
            }
        }
        if was_full && !self.is_full() {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
    }
}
