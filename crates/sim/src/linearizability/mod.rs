//! A linearizability checker.
//!
//! A history is *linearizable* if each operation can be assigned an instant between its invocation
//! and its response such that the responses match a sequential execution (Herlihy and Wing,
//! "Linearizability", 1990).
//!
//! The search is that of Wing and Gong (1993) with the memoization of Lowe (2017). It proceeds
//! depth-first over the operations that may come next. A *search node* is the set of completed
//! operations linearized so far, together with the resulting state of the object.
//!
//! An *indeterminate* operation (it timed out, or its caller crashed) may take effect at any time
//! after its invocation, or never. This allows two kinds of pruning. A path is abandoned if an
//! earlier path reached the same node using only a subset of its indeterminate operations, because
//! the earlier path can still apply the others later. And of two equal indeterminate operations,
//! only the one invoked first needs to be tried.
//!
//! A [`Model`] gives the sequential specification; [`models`] has a counter, a register and a
//! map. Check independent objects separately: a history is linearizable if it is linearizable
//! for each object.

pub mod models;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

/// The sequential specification of an object.
pub trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash + Debug;
    /// An operation on the object.
    type Op: PartialEq + Debug;
    /// The response to an operation.
    type Response: Debug;

    /// Returns the initial state.
    fn initial(&self) -> Self::State;

    /// Returns the state after `op`, or `None` if `op` cannot produce `response` in `state`. A
    /// `response` of `None` means that the response is unknown.
    fn step(
        &self,
        state: &Self::State,
        op: &Self::Op,
        response: Option<&Self::Response>,
    ) -> Option<Self::State>;
}

/// An operation with its invocation time and, if known, its response.
///
/// Times are arbitrary increasing numbers. An operation that ends at the time at which another
/// begins is concurrent with it.
#[derive(Clone, Debug)]
pub struct Call<Op, Response> {
    /// The operation.
    pub op: Op,
    /// The invocation time.
    pub begun: u64,
    /// The response time and the response, or `None` if it is unknown whether the operation took
    /// effect.
    pub ended: Option<(u64, Response)>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A linearization exists.
    Linearizable,
    /// No linearization exists.
    NotLinearizable {
        /// Describes the longest linearizable prefix and the operations that could not follow it.
        stuck: String,
    },
    /// The search exceeded [`MAX_STEPS`].
    Undecided {
        /// The number of steps taken.
        steps: usize,
    },
}

/// Number of steps after which a search is abandoned. This takes a few seconds.
pub const MAX_STEPS: usize = 5_000_000;

/// Searches for a linearization of `calls` that satisfies `model`.
pub fn check<M: Model>(model: &M, calls: &[Call<M::Op, M::Response>]) -> Verdict {
    let mut order: Vec<usize> = (0..calls.len()).collect();
    order.sort_by_key(|i| calls[*i].begun);
    let calls: Vec<&Call<M::Op, M::Response>> = order.into_iter().map(|i| &calls[i]).collect();
    let indeterminate = (0..calls.len()).filter(|i| calls[*i].ended.is_none()).collect();
    Search {
        model,
        calls: &calls,
        indeterminate,
        seen: HashMap::new(),
        longest_prefix: (0, String::new()),
    }
    .run()
}

struct Search<'a, M: Model> {
    model: &'a M,
    /// Sorted by invocation time.
    calls: &'a [&'a Call<M::Op, M::Response>],
    /// Visited search nodes. Maps the linearized completed operations and the state to the sets of
    /// indeterminate operations used to reach them.
    seen: HashMap<(Linearized, M::State), Vec<Vec<usize>>>,
    /// The indeterminate operations.
    indeterminate: Vec<usize>,
    /// The length and description of the longest prefix found.
    longest_prefix: (usize, String),
}

/// The linearized operations: all indices below `first`, and those in `beyond`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Linearized {
    first: usize,
    beyond: Vec<usize>,
}

impl Linearized {
    fn contains(&self, i: usize) -> bool {
        i < self.first || self.beyond.binary_search(&i).is_ok()
    }

    fn count(&self) -> usize {
        self.first + self.beyond.len()
    }

    fn with(&self, i: usize) -> Linearized {
        let mut done = self.clone();
        if let Err(at) = done.beyond.binary_search(&i) {
            done.beyond.insert(at, i);
        }
        let joined = done.beyond.iter().zip(done.first..).take_while(|(a, b)| **a == *b).count();
        done.beyond.drain(..joined);
        done.first += joined;
        done
    }
}

impl<M: Model> Search<'_, M> {
    fn run(mut self) -> Verdict {
        let mut steps = 0;
        let mut open = vec![(Linearized::default(), self.model.initial())];
        while let Some((done, state)) = open.pop() {
            let next = self.next(&done);
            if next.iter().all(|i| self.calls[*i].ended.is_none())
                && self.covers_all_completed(&done)
            {
                return Verdict::Linearizable;
            }
            self.record_longest_prefix(&done, &state, &next);
            // Push in reverse, so that the operation that ended first is tried first.
            for i in next.into_iter().rev() {
                steps += 1;
                let call = self.calls[i];
                let response = call.ended.as_ref().map(|(_, a)| a);
                let Some(after) = self.model.step(&state, &call.op, response) else { continue };
                let following = (done.with(i), after);
                if self.is_new(&following.0, &following.1) {
                    open.push(following);
                }
            }
            if steps > MAX_STEPS {
                return Verdict::Undecided { steps };
            }
        }
        Verdict::NotLinearizable { stuck: self.longest_prefix.1 }
    }

    /// Records a search node. Returns `false` if an earlier path reached it with a subset of the same
    /// indeterminate operations.
    fn is_new(&mut self, done: &Linearized, state: &M::State) -> bool {
        let (used, unused): (Vec<usize>, Vec<usize>) =
            self.indeterminate.iter().partition(|i| done.contains(**i));
        let completed = unused.into_iter().fold(done.clone(), |all, i| all.with(i));
        let paths = self.seen.entry((completed, state.clone())).or_default();
        let new = !paths.iter().any(|path| path.iter().all(|i| done.contains(*i)));
        if new {
            paths.push(used);
        }
        new
    }

    /// Returns the operations that may come next, sorted by response time: those not yet linearized
    /// that began before any other such operation ended.
    fn next(&self, done: &Linearized) -> Vec<usize> {
        let mut next: Vec<usize> = Vec::new();
        let mut first_end = u64::MAX;
        for i in done.first..self.calls.len() {
            let call = self.calls[i];
            if call.begun > first_end {
                break;
            }
            let is_equal_indeterminate =
                |j: &usize| self.calls[*j].ended.is_none() && self.calls[*j].op == call.op;
            if done.contains(i) || call.ended.is_none() && next.iter().any(is_equal_indeterminate) {
                continue;
            }
            next.push(i);
            first_end = first_end.min(call.ended.as_ref().map_or(u64::MAX, |(at, _)| *at));
        }
        next.retain(|i| self.calls[*i].begun <= first_end);
        next.sort_by_key(|i| self.calls[*i].ended.as_ref().map_or(u64::MAX, |(at, _)| *at));
        next
    }

    fn covers_all_completed(&self, done: &Linearized) -> bool {
        (done.first..self.calls.len()).all(|i| done.contains(i) || self.calls[i].ended.is_none())
    }

    fn record_longest_prefix(&mut self, done: &Linearized, state: &M::State, next: &[usize]) {
        if done.count() < self.longest_prefix.0
            || (done.count() == 0 && !self.longest_prefix.1.is_empty())
        {
            return;
        }
        let calls: Vec<_> = next.iter().take(8).map(|i| self.calls[*i]).collect();
        let description =
            format!("{} operations linearized, then {state:?}; next {calls:?}", done.count());
        self.longest_prefix = (done.count(), description);
    }
}
