//! Chooses the [`RunSpec`] for each seed. Each choice is drawn from the seed unless the caller has
//! pinned it.

use super::{Configuration, Feature, Profile, RunSpec, Stack, Transport};
use rgroups_core::{Rng, VecMap};

/// Maps seeds to run specifications.
pub trait RunSpecSource: Sync {
    /// Returns the run specification of `seed`.
    fn run_spec(&self, seed: u64) -> RunSpec;
}

/// Seeds cycle through the run specifications.
impl<const N: usize> RunSpecSource for [RunSpec; N] {
    fn run_spec(&self, seed: u64) -> RunSpec {
        self[(seed % N as u64) as usize].clone()
    }
}

/// Generates a run specification for each seed. A field that is set pins that choice for all seeds.
///
/// If `profiles` is empty, every choice that is not pinned is drawn at random. If `profiles` is
/// given, nothing is drawn, and the choices that are not pinned have the defaults of [`RunSpec::new`].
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
    pub features: VecMap<Feature, bool>,
    /// `SEQUENCER.uniform`. `true` implies total order.
    pub uniform: Option<bool>,
    /// The name of a deliberate protocol bug to enable, to test that the simulator detects it.
    pub mutant: Option<String>,
}

/// Default group size when `Generator::profiles` is given, in which case the size is not drawn.
const DEFAULT_MEMBERS: usize = 5;
/// Group sizes to draw from. Small groups are more frequent: cost grows with the square of the size.
const MEMBERS: [usize; 16] = [2, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7, 8, 9];
/// The size of the group in one of every [`LARGE_GROUP_EVERY`] seeds.
const LARGE_GROUP: usize = 50;
const LARGE_GROUP_EVERY: u64 = 1_000;

/// Pairs of a feature and another feature that it requires.
const REQUIRES: [(Feature, Feature); 1] = [(Feature::Maps, Feature::TotalOrder)];

/// The features that need NAKACK2.
const NEED_NAKACK2: [Feature; 3] = [Feature::ViewSynchrony, Feature::TotalOrder, Feature::Maps];

/// The fraction of seeds that have NAKACK4 and UNICAST4. These seeds and those with
/// [`Feature::Variants`] are in the compatible tier, which gets less than a fifth of a swarm.
const WINDOW_BASED_PROBABILITY: f64 = 0.1;

/// Returns the fraction of seeds that have `feature`.
fn feature_probability(feature: Feature) -> f64 {
    match feature {
        Feature::Flags | Feature::Payloads | Feature::FewSeeds => 0.5,
        Feature::SyncSends
        | Feature::ViewSynchrony
        | Feature::TotalOrder
        | Feature::SparseMonitoring => 0.4,
        Feature::Rpcs
        | Feature::StateTransfer
        | Feature::Bursts
        | Feature::CorrelatedFaults
        | Feature::HostNames
        | Feature::DiscoveryStore
        | Feature::ClusterKey
        | Feature::Topics
        | Feature::Ethernet => 0.25,
        Feature::Counters | Feature::Maps | Feature::Proxies | Feature::PathFaults => 0.15,
        Feature::Variants => 0.08,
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
        if self.uniform == Some(true) && pinned(Feature::TotalOrder, false) {
            return Err("--uniform requires --order".into());
        }
        // Drawn choices never conflict with pinned ones, so checking one seed suffices.
        Configuration::draw(0, &self.run_spec(0)).validate()
    }

    /// Returns whether `feature` is compatible with the pinned choices.
    fn allows(&self, feature: Feature, stack: Stack) -> bool {
        let mut needed = REQUIRES.iter().filter(|(f, _)| *f == feature);
        needed.all(|(_, n)| self.features.get(n) != Some(&false))
            && (!NEED_NAKACK2.contains(&feature) || stack == Stack::CreditBased)
    }

    /// Returns whether a pinned choice rules out NAKACK4.
    fn needs_nakack2(&self) -> bool {
        self.uniform == Some(true)
            || NEED_NAKACK2.iter().any(|f| self.features.get(f) == Some(&true))
    }

    /// Draws the spec of `seed`. Every choice consumes its random number even if it is pinned, so
    /// pinning one leaves the others unchanged.
    fn draw(&self, seed: u64) -> RunSpec {
        let rng = &mut Rng::new(seed ^ 0x5eed_0000_0000_0100);
        let mut run_spec = RunSpec::new(pick(rng, Profile::ALL), pick(rng, &MEMBERS));
        let windows = rng.chance(WINDOW_BASED_PROBABILITY) && !self.needs_nakack2();
        run_spec.stack =
            self.stack.unwrap_or(if windows { Stack::WindowBased } else { Stack::CreditBased });
        for feature in Feature::ALL.iter().copied().filter(|f| {
            ![
                Feature::HostNames,
                Feature::Ethernet,
                Feature::ClusterKey,
                Feature::Variants,
                Feature::DiscoveryStore,
                Feature::FewSeeds,
                Feature::SparseMonitoring,
                Feature::Proxies,
                Feature::Topics,
                Feature::PathFaults,
            ]
            .contains(f)
        }) {
            *run_spec.feature_flag_mut(feature) =
                rng.chance(feature_probability(feature)) && self.allows(feature, run_spec.stack);
        }
        // Drawn last, so that the other choices of a seed do not depend on them.
        run_spec.names = rng.chance(feature_probability(Feature::HostNames));
        run_spec.ethernet = rng.chance(feature_probability(Feature::Ethernet));
        run_spec.keyed = rng.chance(feature_probability(Feature::ClusterKey));
        run_spec.variants = rng.chance(feature_probability(Feature::Variants));
        run_spec.ping_store = rng.chance(feature_probability(Feature::DiscoveryStore));
        run_spec.few_seeds = rng.chance(feature_probability(Feature::FewSeeds));
        run_spec.sparse = rng.chance(feature_probability(Feature::SparseMonitoring));
        run_spec.proxies = rng.chance(feature_probability(Feature::Proxies));
        run_spec.topics = rng.chance(feature_probability(Feature::Topics));
        run_spec.path_faults = rng.chance(feature_probability(Feature::PathFaults));
        if seed % LARGE_GROUP_EVERY == LARGE_GROUP_EVERY - 1 {
            run_spec.members = LARGE_GROUP;
        }
        run_spec
    }
}

fn pick<T: Copy>(rng: &mut Rng, list: &[T]) -> T {
    list[rng.below(list.len() as u64) as usize]
}

impl RunSpecSource for Generator {
    fn run_spec(&self, seed: u64) -> RunSpec {
        let mut run_spec = match self.profiles.len() as u64 {
            0 => self.draw(seed),
            n => RunSpec::new(self.profiles[(seed % n) as usize], DEFAULT_MEMBERS),
        };
        for (feature, on) in &self.features {
            *run_spec.feature_flag_mut(*feature) = *on;
        }
        run_spec.order |= self.uniform == Some(true);
        RunSpec {
            members: self.members.unwrap_or(run_spec.members),
            stack: self.stack.unwrap_or(run_spec.stack),
            transport: self.transport,
            uniform: self.uniform,
            mutant: self.mutant.clone(),
            ..run_spec
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::Invariant;
    use std::collections::BTreeSet;

    /// Returns a generator that draws every choice except `feature`.
    fn pinning(feature: Feature, on: bool) -> Generator {
        Generator { features: [(feature, on)].into(), ..Generator::default() }
    }

    #[test]
    fn every_valid_feature_pair_is_drawn() {
        let mut seen = BTreeSet::new();
        let mut sizes = BTreeSet::new();
        for run_spec in (0..20_000).map(|seed| Generator::default().run_spec(seed)) {
            let features = run_spec.features();
            sizes.insert(run_spec.members);
            for a in &features {
                seen.extend(features.iter().map(|b| (run_spec.stack.name(), *a, *b)));
            }
        }
        let n = Feature::ALL.len();
        let on_nakack4 = n - NEED_NAKACK2.len();
        assert_eq!(seen.len(), n * n + on_nakack4 * on_nakack4);
        assert_eq!(sizes, (2..=9).chain([LARGE_GROUP]).collect());
    }

    #[test]
    fn every_drawn_task_is_valid() {
        let uniform = Generator { uniform: Some(true), ..Generator::default() };
        let pinned = NEED_NAKACK2.map(|feature| pinning(feature, true));
        for generator in [Generator::default(), uniform].into_iter().chain(pinned) {
            for seed in 0..200 {
                let drawn = Configuration::draw(seed, &generator.run_spec(seed));
                assert_eq!(drawn.validate(), Ok(()), "seed {seed}");
            }
        }
    }

    #[test]
    fn pinning_leaves_other_choices_unchanged() {
        for seed in 0..100 {
            let free = Generator::default().run_spec(seed);
            assert_eq!(
                pinning(Feature::Rpcs, true).run_spec(seed),
                RunSpec { calls: true, ..free }
            );
            assert!(!pinning(Feature::TotalOrder, false).run_spec(seed).is_ordered());
        }
    }

    #[test]
    fn a_named_profile_has_only_the_pinned_features() {
        let generator =
            Generator { profiles: vec![Profile::Star], ..pinning(Feature::Bursts, true) };
        assert_eq!(
            generator.run_spec(9),
            RunSpec { bursts: true, ..RunSpec::new(Profile::Star, 5) }
        );
    }

    #[test]
    fn view_synchrony_on_nakack4_is_rejected_with_a_reason() {
        let generator =
            Generator { stack: Some(Stack::WindowBased), ..pinning(Feature::ViewSynchrony, true) };
        assert!(generator.validate().unwrap_err().contains("view_synchrony"));
        let outcome = crate::swarm::run_seed(1, &generator.run_spec(1));
        assert_eq!(outcome.violations[0].invariant, Invariant::ValidPlan);
    }
}
