//! Chooses the task (fault profile, stack and features) that the simulator runs for each seed. A
//! choice is either drawn (picked at random from the seed) or pinned (fixed by the caller).

use super::{Configuration, Feature, Profile, Stack, Task, Transport};
use rgroups_core::Rng;
use rgroups_core::protocols::primary::PrimaryPolicy;
use rgroups_core::types::group::Minority;
use std::collections::BTreeMap;

/// Maps seeds to tasks.
pub trait Tasks: Sync {
    /// Returns the task that `seed` runs.
    fn task(&self, seed: u64) -> Task;
}

/// Seeds cycle through the tasks.
impl<const N: usize> Tasks for [Task; N] {
    fn task(&self, seed: u64) -> Task {
        self[(seed % N as u64) as usize].clone()
    }
}

/// Generates a task for each seed. A field that is set pins that choice for all seeds.
///
/// If `profiles` is empty, every choice that is not pinned is drawn at random. If `profiles` is
/// given, nothing is drawn, and the choices that are not pinned have the defaults of [`Task::new`].
#[derive(Clone, Debug, Default)]
pub struct Generator {
    /// The fault profiles that seeds cycle through.
    pub profiles: Vec<Profile>,
    /// Number of members.
    pub members: Option<usize>,
    /// Reliability protocols.
    pub stack: Option<Stack>,
    /// Transport.
    pub transport: Option<Transport>,
    /// Features pinned on or off.
    pub features: BTreeMap<Feature, bool>,
    /// `SEQUENCER.uniform`. `true` implies total order.
    pub uniform: Option<bool>,
    /// `PRIMARY.policy`. Implies PRIMARY.
    pub policy: Option<PrimaryPolicy>,
    /// `PRIMARY.minority`. Implies PRIMARY.
    pub minority: Option<Minority>,
    /// The name of a deliberate protocol bug to enable, to test that the simulator detects it.
    pub mutant: Option<String>,
}

/// Default group size when `Generator::profiles` is given, in which case the size is not drawn.
const DEFAULT_MEMBERS: usize = 5;
/// Group sizes to draw from. Small groups are more frequent: cost grows with the square of the size.
const MEMBERS: [usize; 16] = [2, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7, 8, 9];

/// Pairs of a feature and another feature that it requires.
const REQUIRES: [(Feature, Feature); 4] = [
    (Feature::Maps, Feature::Order),
    (Feature::Maps, Feature::Primary),
    (Feature::Locks, Feature::Primary),
    (Feature::Counters, Feature::Primary),
];

/// Returns the fraction of seeds that have `feature`.
fn share(feature: Feature) -> f64 {
    match feature {
        Feature::Flags | Feature::Payloads => 0.5,
        Feature::Sends | Feature::Vsync | Feature::Order => 0.4,
        Feature::Calls | Feature::States | Feature::Bursts | Feature::Cascades | Feature::Names => {
            0.25
        }
        Feature::Primary | Feature::Counters | Feature::Locks | Feature::Maps => 0.15,
    }
}

impl Generator {
    /// Checks that the pinned choices are compatible.
    ///
    /// # Errors
    ///
    /// Returns a description of the conflict.
    pub fn validate(&self) -> Result<(), String> {
        let pinned = |f, on| self.features.get(&f) == Some(&on);
        for (feature, needed) in REQUIRES {
            if pinned(feature, true) && pinned(needed, false) {
                return Err(format!("--{} requires --{}", feature.name(), needed.name()));
            }
        }
        if self.uniform == Some(true) && pinned(Feature::Order, false) {
            return Err("--uniform requires --order".into());
        }
        if self.configures_primary() && pinned(Feature::Primary, false) {
            return Err("--policy and --minority require --primary".into());
        }
        if pinned(Feature::Maps, true) && !self.allows(Feature::Maps, Stack::Credits) {
            return Err("--maps requires --minority refuse".into());
        }
        // Drawn choices never conflict with pinned ones, so checking one seed suffices.
        Configuration::draw(0, &self.task(0)).validate()
    }

    /// Returns whether an attribute of the PRIMARY protocol is pinned.
    fn configures_primary(&self) -> bool {
        self.policy.is_some() || self.minority.is_some()
    }

    /// Returns whether `feature` is compatible with the pinned choices.
    fn allows(&self, feature: Feature, stack: Stack) -> bool {
        let mut needed = REQUIRES.iter().filter(|(f, _)| *f == feature);
        needed.all(|(_, n)| self.features.get(n) != Some(&false))
            && match feature {
                Feature::Vsync => stack == Stack::Credits,
                Feature::Maps => self.minority.is_none_or(|m| m == Minority::Refuse),
                _ => true,
            }
    }

    /// Draws the task of `seed`. Every choice consumes its random number even if it is pinned, so
    /// pinning one leaves the others unchanged.
    fn draw(&self, seed: u64) -> Task {
        let rng = &mut Rng::new(seed ^ 0x5eed_0000_0000_0100);
        let mut task = Task::new(pick(rng, &Profile::ALL), pick(rng, &MEMBERS));
        let windows = rng.chance(0.4) && self.features.get(&Feature::Vsync) != Some(&true);
        task.stack = self.stack.unwrap_or(if windows { Stack::Windows } else { Stack::Credits });
        for feature in Feature::ALL.into_iter().filter(|f| *f != Feature::Names) {
            *task.switch(feature) = rng.chance(share(feature)) && self.allows(feature, task.stack);
        }
        use Minority::*;
        use PrimaryPolicy::*;
        task.policy = pick(rng, &[KeepMajority, KeepMajority, StaticQuorum, KeepOldest]);
        task.minority = pick(rng, &[Report, Report, Refuse, Leave]);
        // Drawn last, so that the other choices of a seed do not depend on it.
        task.names = rng.chance(share(Feature::Names));
        task
    }
}

fn pick<T: Copy>(rng: &mut Rng, list: &[T]) -> T {
    list[rng.below(list.len() as u64) as usize]
}

impl Tasks for Generator {
    fn task(&self, seed: u64) -> Task {
        let mut task = match self.profiles.len() as u64 {
            0 => self.draw(seed),
            n => Task::new(self.profiles[(seed % n) as usize], DEFAULT_MEMBERS),
        };
        for (feature, on) in &self.features {
            *task.switch(*feature) = *on;
        }
        task.order |= self.uniform == Some(true);
        task.primary |= self.configures_primary();
        if task.maps {
            task.minority = Minority::default();
        }
        if !task.has_primary() {
            (task.policy, task.minority) = Default::default();
        }
        Task {
            members: self.members.unwrap_or(task.members),
            stack: self.stack.unwrap_or(task.stack),
            transport: self.transport,
            uniform: self.uniform,
            policy: self.policy.unwrap_or(task.policy),
            minority: self.minority.unwrap_or(task.minority),
            mutant: self.mutant.clone(),
            ..task
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Returns a generator that draws every choice except `feature`.
    fn pinning(feature: Feature, on: bool) -> Generator {
        Generator { features: [(feature, on)].into(), ..Generator::default() }
    }

    #[test]
    fn every_valid_feature_pair_is_drawn() {
        let mut seen = BTreeSet::new();
        let mut sizes = BTreeSet::new();
        for task in (0..2_000).map(|seed| Generator::default().task(seed)) {
            let features = task.features();
            sizes.insert(task.members);
            for a in &features {
                seen.extend(features.iter().map(|b| (task.stack.name(), *a, *b)));
            }
        }
        let n = Feature::ALL.len();
        assert_eq!(seen.len(), n * n + (n - 1) * (n - 1), "all but view synchrony on NAKACK4");
        assert_eq!(sizes, (2..=9).collect());
    }

    #[test]
    fn every_drawn_task_is_valid() {
        for generator in [Generator::default(), pinning(Feature::Vsync, true)] {
            for seed in 0..200 {
                let drawn = Configuration::draw(seed, &generator.task(seed));
                assert_eq!(drawn.validate(), Ok(()), "seed {seed}");
            }
        }
    }

    #[test]
    fn pinning_leaves_other_choices_unchanged() {
        for seed in 0..100 {
            let free = Generator::default().task(seed);
            assert_eq!(pinning(Feature::Calls, true).task(seed), Task { calls: true, ..free });
            assert!(!pinning(Feature::Order, false).task(seed).is_ordered());
        }
    }

    #[test]
    fn a_named_profile_has_only_the_pinned_features() {
        let generator =
            Generator { profiles: vec![Profile::Star], ..pinning(Feature::Bursts, true) };
        assert_eq!(generator.task(9), Task { bursts: true, ..Task::new(Profile::Star, 5) });
    }

    #[test]
    fn view_synchrony_on_nakack4_is_rejected_with_a_reason() {
        let generator = Generator { stack: Some(Stack::Windows), ..pinning(Feature::Vsync, true) };
        assert!(generator.validate().unwrap_err().contains("view_synchrony"));
        let outcome = crate::swarm::run_seed(1, &generator.task(1));
        assert_eq!(outcome.violations[0].invariant, "PLAN");
    }
}
