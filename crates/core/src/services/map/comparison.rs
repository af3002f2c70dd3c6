//! Whose copy goes on in a view.
//!
//! Every member says two things, in total order. [`Word::Ready`] follows all that it had sent before the view.
//! Where the last of these is delivered, which is the same place everywhere, each takes the [`Mark`] of its
//! copy and says that. All have the same marks, and so make the same [`Choice`].

use crate::wire::{Method, MethodCall, Value};
use crate::{Uuid, View, ViewId};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// The method that carries a [`Word`]; those of `ReplicatedHashMap` end at 8.
pub(super) const COMPARE: i16 = crate::services::rpc::CONTROL_METHOD;

/// What a member says of its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    /// One more than the number of the last primary view that the copy comes from; 0: of none.
    pub(super) lineage: u64,
    /// Its member was excluded, or in a part that gives way in a merge.
    pub(super) gives_way: bool,
    pub(super) fingerprint: u64,
}

/// What a member says in a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Ready,
    Mark(Mark),
}

impl Word {
    pub(super) fn to_call(self, view: ViewId) -> MethodCall {
        let mut numbers = vec![view.id, view.creator.msb, view.creator.lsb];
        if let Word::Mark(m) = self {
            numbers.extend([m.lineage, u64::from(m.gives_way), m.fingerprint]);
        }
        let args = numbers.into_iter().map(|n| Value::Long(n.cast_signed())).collect();
        MethodCall { method: Method::Numbered(COMPARE), args }
    }

    pub(super) fn of_call(args: &[Value]) -> Option<(ViewId, Word)> {
        let number = |v: &Value| match v {
            Value::Long(n) => Some(n.cast_unsigned()),
            _ => None,
        };
        let numbers: Vec<u64> = args.iter().map(number).collect::<Option<_>>()?;
        let (&[id, msb, lsb], rest) = numbers.split_first_chunk()?;
        let word = match *rest {
            [] => Word::Ready,
            [lineage, way, fingerprint] => {
                Word::Mark(Mark { lineage, gives_way: way != 0, fingerprint })
            }
            _ => return None,
        };
        Some((ViewId { id, creator: Uuid::new(msb, lsb) }, word))
    }
}

/// The copy that goes on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) lineage: u64,
    /// Who has it, in the order of the view.
    pub(super) holders: Vec<Uuid>,
}

/// The last word of each member. Where views are not synchronous, it may be of one that is yet to come.
#[derive(Debug, Default)]
pub(super) struct Words(BTreeMap<Uuid, (ViewId, Word)>);

impl Words {
    pub(super) fn hear(&mut self, from: Uuid, view: ViewId, word: Word) {
        self.0.insert(from, (view, word));
    }

    pub(super) fn forget_leavers(&mut self, view: &View) {
        self.0.retain(|m, _| view.contains(*m));
    }

    fn of(&self, member: Uuid, view: &View) -> Option<Word> {
        self.0.get(&member).filter(|(id, _)| *id == view.id).map(|(_, word)| *word)
    }

    /// Who has said nothing in this view.
    pub(super) fn silent(&self, view: &View) -> Vec<Uuid> {
        view.members.iter().copied().filter(|m| self.of(*m, view).is_none()).collect()
    }

    /// Once all marks are there: the copy of the latest primary view; among those one that does not give
    /// way, then the one that most have, then that of the first member.
    pub(super) fn choice(&self, view: &View) -> Option<Choice> {
        let mark = |m: &Uuid| match self.of(*m, view)? {
            Word::Mark(mark) => Some((*m, mark)),
            Word::Ready => None,
        };
        let marks: Vec<(Uuid, Mark)> = view.members.iter().map(mark).collect::<Option<_>>()?;
        let holders = |of: Mark| marks.iter().filter(move |(_, m)| m.fingerprint == of.fingerprint);
        let rank = |m: Mark| (Reverse(m.lineage), m.gives_way, Reverse(holders(m).count()));
        let (_, best) = *marks.iter().min_by_key(|(_, m)| rank(*m))?;
        Some(Choice { lineage: best.lineage, holders: holders(best).map(|(m, _)| *m).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::solo::id;

    fn chosen(marks: [(u64, bool, u64); 3]) -> Vec<Uuid> {
        let view = View::new(9, id(1), [id(1), id(2), id(3)]);
        let mut words = Words::default();
        for (m, (lineage, gives_way, fingerprint)) in view.members.iter().zip(marks) {
            assert_eq!(words.choice(&view), None);
            words.hear(*m, view.id, Word::Mark(Mark { lineage, gives_way, fingerprint }));
        }
        words.choice(&view).expect("all have spoken").holders
    }

    #[test]
    fn the_latest_primary_view_counts_first_then_the_part_then_the_number_then_the_rank() {
        assert_eq!(chosen([(3, false, 1), (3, false, 1), (4, true, 2)]), [id(3)]);
        assert_eq!(chosen([(3, true, 1), (3, true, 1), (3, false, 2)]), [id(3)]);
        assert_eq!(chosen([(3, false, 1), (3, false, 2), (3, false, 2)]), [id(2), id(3)]);
        assert_eq!(chosen([(3, false, 1), (3, false, 2), (3, false, 3)]), [id(1)]);
    }

    #[test]
    fn a_word_is_three_numbers_or_six() {
        let view = ViewId { id: 7, creator: Uuid::new(1, 2) };
        let mark = Word::Mark(Mark { lineage: 5, gives_way: true, fingerprint: u64::MAX });
        let args = mark.to_call(view).args;
        assert_eq!(args, [7, 1, 2, 5, 1, -1].map(Value::Long));
        let read = |n| Word::of_call(&args[..n]);
        assert_eq!((read(3), read(6)), (Some((view, Word::Ready)), Some((view, mark))));
        assert_eq!([0, 1, 2, 4, 5].map(read), [None; 5]);
    }
}
