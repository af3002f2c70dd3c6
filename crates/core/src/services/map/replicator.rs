//! One copy, kept in step with the others.
//!
//! Changes are carried out as they come, always. But from a view until this copy is known to be the one
//! that goes on, their answers wait: they may be wrong, and to the caller an answer means that the change is
//! safe here.

use super::comparison::{COMPARE, Choice, Mark, Word, Words};
use super::{Change, Difference, Lost, Replica, Unsuitable, Unusable, surviving_part};
use crate::services::rpc::{
    Call, CallAnswer, Failure, Invocation, MAX_RUNNING, Reply, Requested, Wait,
};
use crate::types::capabilities;
use crate::wire::{Flags, Method, MethodCall, Value};
use crate::{PrimaryStatus, Uuid, View, ViewId};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::take;

/// Answers that may wait. They count as running requests, and must leave room for the comparison.
const MOST_WAITING: usize = MAX_RUNNING / 2;

/// What whoever drives a [`Replicator`] is to do, in this order.
#[derive(Debug)]
pub enum Duty {
    /// Answer this request.
    Answer(u64, CallAnswer),
    /// Make this RPC without a timeout: it is not repeated. Its outcome is ignored.
    Call(Call),
    /// Fetch the state of this member, and end with [`Replicator::take`] or [`Replicator::not_fetched`].
    Fetch(Uuid),
    /// Tell that a key has changed.
    Changed(Difference),
    /// Tell that the copy of these members goes on, and what this one has given up for it.
    Merged(Vec<Uuid>, Vec<Lost>),
    /// Tell that the copies of these members may differ from this one, and why.
    Diverged(Vec<Uuid>, String),
}

/// Where a copy stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The view, if the copy is known to be the one that goes on in it.
    pub in_step: Option<ViewId>,
    /// How often it has given way to another one.
    pub generation: u64,
}

#[derive(Debug)]
enum Stage {
    /// Nothing is said before a running fetch has ended and it is known whether the view is primary.
    Entered,
    /// Waits until all are ready.
    Ready,
    /// Waits for the marks of all.
    Marked,
    /// Asks one holder after the other; why those before gave nothing.
    Fetching(Choice, Vec<String>),
    /// None gave it. They are asked again when the next change comes.
    Astray(Choice),
    InStep,
}

/// A member's copy, and what keeps it equal to the others. Made for a member that is about to join and has
/// asked for a state.
#[derive(Debug)]
pub struct Replicator {
    local: Uuid,
    has_sequencer: bool,
    has_primary: bool,
    replica: Replica,
    view: Option<View>,
    /// The last view of which it was decided whether it is primary.
    primary_status: Option<(ViewId, PrimaryStatus)>,
    stage: Stage,
    words: Words,
    /// A state was asked for, perhaps in an earlier view.
    fetch_runs: bool,
    /// As in a [`Mark`].
    lineage: u64,
    gives_way: bool,
    generation: u64,
    /// The part that goes on after a merge that the application is yet to hear of.
    merged: Option<Vec<Uuid>>,
    /// Where the running fetch gets its state; nobody for the first one.
    sources: Vec<Uuid>,
    answers: VecDeque<(u64, CallAnswer)>,
    duties: VecDeque<Duty>,
}

impl Replicator {
    /// Creates an empty replica for the member `local`. `has` reports whether its stack contains
    /// the protocol of a given name.
    #[must_use]
    pub fn new(local: Uuid, has: impl Fn(&str) -> bool) -> Self {
        Self {
            local,
            has_sequencer: has("SEQUENCER"),
            has_primary: has("PRIMARY"),
            replica: Replica::default(),
            view: None,
            primary_status: None,
            stage: Stage::Entered,
            words: Words::default(),
            fetch_runs: true,
            lineage: 0,
            gives_way: false,
            generation: 0,
            merged: None,
            sources: Vec::new(),
            answers: VecDeque::new(),
            duties: VecDeque::new(),
        }
    }

    /// The copy.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Where it stands.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let view = self.view.as_ref().filter(|_| matches!(self.stage, Stage::InStep));
        Standing { in_step: view.map(|v| v.id), generation: self.generation }
    }

    /// Who keeps it from being in step, as far as that is known.
    #[must_use]
    pub fn waits_for(&self) -> Vec<Uuid> {
        match (&self.stage, &self.view) {
            (Stage::Ready, Some(view)) => self.words.silent(view),
            (Stage::Fetching(choice, _) | Stage::Astray(choice), _) => choice.holders.clone(),
            _ => Vec::new(),
        }
    }

    /// The next thing to do; to be asked after every input until there is none.
    pub fn poll(&mut self) -> Option<Duty> {
        self.duties.pop_front()
    }

    /// Returns whether a request is for the map.
    #[must_use]
    pub fn handles(r: &Requested) -> bool {
        r.ask.number().is_some_and(|n| n == COMPARE || Change::methods().contains(&n))
    }

    /// A request of any member.
    pub fn requested(&mut self, r: Requested) {
        let answer = match r.ask {
            Invocation::Values(MethodCall { method: Method::Numbered(COMPARE), args }) => {
                Word::of_call(&args).map_or(failed(Unusable::Call), |(view, word)| {
                    self.words.hear(r.from, view, word);
                    self.advance();
                    CallAnswer::Done(Reply::Value(Value::Null))
                })
            }
            Invocation::Values(MethodCall { method: Method::Numbered(n), args })
                if Change::methods().contains(&n) =>
            {
                let is_object = |v: &Value| matches!(v, Value::Class(_) | Value::Streamable(_));
                match (args.iter().any(is_object), Change::of_call(n, args)) {
                    (true, _) => failed("an object of JGroups has no place in a map"),
                    (false, Ok(change)) => return self.carry_out(r.request, change),
                    (false, Err(why)) => failed(why),
                }
            }
            Invocation::Values(_) | Invocation::Bytes { .. } => CallAnswer::NoSuchMethod,
        };
        self.duties.push_back(Duty::Answer(r.request, answer));
    }

    fn carry_out(&mut self, request: u64, change: Change) {
        let carried = self.replica.carry_out(change);
        self.duties.extend(carried.differences.into_iter().map(Duty::Changed));
        self.answers.push_back((request, CallAnswer::Done(Reply::Value(carried.reply))));
        if self.answers.len() > MOST_WAITING
            && let Some((oldest, _)) = self.answers.pop_front()
        {
            self.duties.push_back(Duty::Answer(oldest, failed("its copy is not in step yet")));
        }
        self.stage = match core::mem::replace(&mut self.stage, Stage::Entered) {
            Stage::Astray(choice) => self.fetch(choice, Vec::new()),
            other => other,
        };
        self.advance();
    }

    /// A view was installed.
    pub fn installed(&mut self, view: &View) {
        if let Some(part) = surviving_part(view) {
            self.gives_way |= !part.members.contains(&self.local);
            let keeps = |m: &Uuid| !part.members.contains(m) && !capabilities::is_rgroups(*m);
            let java: Vec<Uuid> = view.members.iter().copied().filter(keeps).collect();
            if !java.is_empty() {
                let why = "members of JGroups keep their own map in a merge";
                self.duties.push_back(Duty::Diverged(java, why.into()));
            }
            self.merged = Some(part.members);
        }
        self.words.forget_leavers(view);
        self.view = Some(view.clone());
        self.stage = Stage::Entered;
        self.advance();
    }

    /// PRIMARY says this of a view.
    pub fn primary_status(&mut self, view: ViewId, primary_status: PrimaryStatus) {
        if primary_status != PrimaryStatus::Unknown {
            self.primary_status = Some((view, primary_status));
            self.advance();
        }
    }

    /// The group has excluded this member, which joins anew: what it has is old.
    pub fn excluded(&mut self) {
        self.gives_way = true;
    }

    /// The state that was asked for has come, and belongs at this place among requests and views.
    ///
    /// # Errors
    /// If it is no map. The copy is as it was, and the fetch has yet to be ended.
    pub fn take(&mut self, state: &Bytes) -> Result<(), Unsuitable> {
        let lost = self.replica.install(state)?;
        self.fetch_runs = false;
        self.generation += 1;
        for (_, answer) in &mut self.answers {
            *answer = CallAnswer::Failed(Failure::CoveredByState);
        }
        if !self.sources.is_empty() {
            self.duties.push_back(Duty::Merged(take(&mut self.sources), lost));
        }
        if let Stage::Fetching(choice, _) = &self.stage {
            self.merged = None;
            self.stage = self.step_in(choice.lineage);
        }
        self.advance();
        Ok(())
    }

    /// The state that was asked for does not come.
    pub fn not_fetched(&mut self, why: String) {
        self.fetch_runs = false;
        if let Stage::Fetching(choice, mut whys) =
            core::mem::replace(&mut self.stage, Stage::Entered)
        {
            whys.push(why);
            self.stage = self.fetch(choice, whys);
        }
        self.advance();
    }

    /// Without one order there is no common place at which to compare, and JGroups takes no part.
    fn compares(&self) -> bool {
        self.has_sequencer
            && self.view.iter().flat_map(|v| v.members.iter()).all(|m| capabilities::is_rgroups(*m))
    }

    fn advance(&mut self) {
        let Some(view) = self.view.clone().filter(|_| !self.fetch_runs) else { return };
        let decided = !self.has_primary || self.primary_status.is_some_and(|(of, _)| of == view.id);
        match self.stage {
            Stage::Entered if !self.compares() => self.stage = self.follow(self.presumed(&view)),
            Stage::Entered if decided => {
                self.say(Word::Ready, &view);
                self.stage = Stage::Ready;
            }
            Stage::Ready if self.words.silent(&view).is_empty() => {
                let Self { lineage, gives_way, .. } = *self;
                let fingerprint = self.replica.fingerprint();
                self.say(Word::Mark(Mark { lineage, gives_way, fingerprint }), &view);
                self.stage = Stage::Marked;
            }
            Stage::Marked => {
                if let Some(choice) = self.words.choice(&view) {
                    self.stage = self.follow(choice);
                }
            }
            _ => {}
        }
        if matches!(self.stage, Stage::InStep) {
            self.duties.extend(self.answers.drain(..).map(|(to, answer)| Duty::Answer(to, answer)));
        }
    }

    fn say(&mut self, word: Word, view: &View) {
        let ask = Invocation::Values(word.to_call(view.id));
        let call = Call { to: None, ask, wait: Wait::None, flags: Flags::empty(), filter: None };
        self.duties.push_back(Duty::Call(call));
    }

    /// The choice where copies are not compared: by the views alone.
    fn presumed(&self, view: &View) -> Choice {
        let mut holders = self.merged.clone().unwrap_or_else(|| view.members.to_vec());
        holders.retain(|m| view.contains(*m) && !(self.gives_way && *m == self.local));
        if holders.is_empty() {
            holders.push(self.local);
        }
        Choice { lineage: self.lineage, holders }
    }

    fn follow(&mut self, choice: Choice) -> Stage {
        if !choice.holders.contains(&self.local) {
            return self.fetch(choice, Vec::new());
        }
        // The same entries by another history: what it has answered may not fit the one that counts.
        self.generation += u64::from(self.gives_way || self.lineage < choice.lineage);
        if self.merged.take().is_some() {
            self.duties.push_back(Duty::Merged(choice.holders, Vec::new()));
        }
        self.step_in(choice.lineage)
    }

    fn fetch(&mut self, choice: Choice, whys: Vec<String>) -> Stage {
        if let Some(next) = choice.holders.get(whys.len()) {
            self.duties.push_back(Duty::Fetch(*next));
            self.sources.clone_from(&choice.holders);
            (self.fetch_runs, self.gives_way) = (true, true);
            return Stage::Fetching(choice, whys);
        }
        let why = format!("their map could not be fetched: {}", whys.join("; "));
        self.duties.push_back(Duty::Diverged(choice.holders.clone(), why));
        if self.compares() {
            return Stage::Astray(choice);
        }
        // It goes on with what it has, as members of JGroups do.
        (self.merged, self.gives_way) = (None, false);
        Stage::InStep
    }

    fn step_in(&mut self, lineage: u64) -> Stage {
        let primary =
            self.view.as_ref().filter(|v| self.primary_status == Some((v.id, PrimaryStatus::Yes)));
        self.lineage = lineage.max(primary.map_or(0, |v| v.id.id + 1));
        self.gives_way = false;
        Stage::InStep
    }
}

fn failed(why: impl ToString) -> CallAnswer {
    CallAnswer::Failed(Failure::Error { class: None, message: why.to_string() })
}
