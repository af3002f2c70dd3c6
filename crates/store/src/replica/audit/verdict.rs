//! Compares a replica's state hash with those of the voters.

/// The result of comparing a replica's hash at one log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// None differs, but too few voters have announced theirs.
    Open,
    /// A [`quorum`] has the same hash.
    Confirmed,
    /// These voters have other hashes, and no hash has a quorum.
    Disputed(Vec<String>),
    /// These voters are a quorum, and agree on another hash.
    Outvoted(Vec<String>),
}

/// Returns how many of `voters` must agree on a hash. One copy alone proves nothing.
pub(super) fn quorum(voters: usize) -> usize {
    (voters / 2 + 1).max(2)
}

impl Verdict {
    /// `hashes` has the name and the hash of each of the `voters` that has announced one.
    pub(super) fn new(own: u32, hashes: &[(&str, u32)], voters: usize) -> Self {
        let names = |is_selected: &dyn Fn(u32) -> bool| -> Vec<String> {
            let selected = hashes.iter().filter(|(_, hash)| is_selected(*hash));
            selected.map(|(name, _)| (*name).to_owned()).collect()
        };
        for &(_, candidate) in hashes {
            let agreeing = names(&|hash| hash == candidate);
            if agreeing.len() >= quorum(voters) {
                return if candidate == own { Self::Confirmed } else { Self::Outvoted(agreeing) };
            }
        }
        let differing = names(&|hash| hash != own);
        if differing.is_empty() { Self::Open } else { Self::Disputed(differing) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_at_least_two_voters_decides() {
        let hashes = [("A", 1), ("B", 2), ("C", 2)];
        let others = vec!["B".to_owned(), "C".to_owned()];
        assert_eq!(Verdict::new(2, &hashes, 3), Verdict::Confirmed);
        assert_eq!(Verdict::new(1, &hashes, 3), Verdict::Outvoted(others.clone()));
        assert_eq!(Verdict::new(1, &hashes, 4), Verdict::Disputed(others));
        assert_eq!(Verdict::new(1, &hashes[..1], 3), Verdict::Open);
        assert_eq!(Verdict::new(2, &hashes[..1], 1), Verdict::Disputed(vec!["A".to_owned()]));
    }
}
