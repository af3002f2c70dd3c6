//! Saved scenarios: the text form of a simulation run's [`Configuration`]. It allows a failure to
//! be replayed after the random generator has changed.
//!
//! The format has one setting per line, then one event per line, prefixed by its time. `#` starts a
//! comment. Omitted settings have their defaults.
//!
//! Most settings are named after the field that they set. `windows` selects NAKACK4 and UNICAST4,
//! with their capacity in messages and bytes. `drift` lists each node's clock rate error in parts
//! per million. Each `reaches` line names a [coverage mark](crate::marks::Mark).

use super::action::{Seconds, seconds};
use super::plan::StackParams;
use super::{Configuration, Feature, Profile, RunSpec, Stack, node_name};
use crate::network::Link;
use crate::oracle::WindowCapacity;
use crate::script::Words;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// Maximum number of members in a scenario.
const MAX_MEMBERS: usize = 100;

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (run_spec, t, link) = (&self.run_spec, &self.stack_params, &self.link);
        for mark in &self.reaches {
            writeln!(f, "reaches {mark}")?;
        }
        writeln!(
            f,
            "seed {}\nprofile {}\nmembers {}",
            self.seed, run_spec.profile, run_spec.members
        )?;
        let features: Vec<&str> = run_spec.features().into_iter().map(Feature::name).collect();
        if !features.is_empty() {
            writeln!(f, "features {}", features.join(" "))?;
        }
        if self.metadata {
            writeln!(f, "metadata")?;
        }
        if t.uniform {
            writeln!(f, "uniform")?;
        }
        if t.discard_delivered_msgs {
            writeln!(f, "discard_delivered_msgs")?;
        }
        writeln!(f, "transport {}", t.transport.name())?;
        if let Some(w) = &t.windows {
            writeln!(f, "windows {} {}", w.messages, w.bytes)?;
        }
        for (name, value) in [
            ("max_credits", Some(t.max_credits)),
            ("min_threshold", t.min_threshold),
            ("stable_max_bytes", Some(t.stable_max_bytes)),
            ("frag_size", Some(t.frag_size)),
            ("max_size", Some(t.max_size)),
            ("state_window", t.state_window),
            ("bandwidth", link.bandwidth),
            ("queue", link.queue),
            ("mtu", (link.mtu != Link::lan().mtu).then_some(link.mtu as u64)),
            ("path_mtu", (link.path_mtu != Link::lan().path_mtu).then_some(link.path_mtu as u64)),
            ("state_padding", Some(self.padding as u64).filter(|p| *p > 0)),
            ("largest_payload", Some(self.largest as u64)),
        ] {
            value.map_or(Ok(()), |value| writeln!(f, "{name} {value}"))?;
        }
        writeln!(f, "delay {} {}", Seconds(link.delay), Seconds(link.jitter))?;
        for (name, share) in [
            ("loss", link.loss),
            ("duplication", link.duplication),
            ("reordering", link.reordering),
        ] {
            if share > 0.0 {
                writeln!(f, "{name} {share}")?;
            }
        }
        if self.drift.iter().any(|ppm| *ppm != 0) {
            let drift: Vec<String> = self.drift.iter().map(i32::to_string).collect();
            writeln!(f, "drift {}", drift.join(" "))?;
        }
        writeln!(f)?;
        self.script().iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl FromStr for Configuration {
    type Err = String;

    /// Parses a saved scenario. The error names the offending line, or explains why the stack is
    /// invalid.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut c = Configuration {
            seed: 0,
            run_spec: RunSpec::new(Profile::Lan, 3),
            stack_params: StackParams::default(),
            link: Link::lan(),
            drift: Vec::new(),
            schedule: Vec::new(),
            largest: 0,
            padding: 0,
            metadata: false,
            reaches: BTreeSet::new(),
        };
        for (i, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default();
            c.read_line(&mut Words::of(line)).map_err(|e| format!("line {}: {e}", i + 1))?;
        }
        if !(1..=MAX_MEMBERS).contains(&c.run_spec.members) {
            return Err(format!("invalid scenario: `members` must be between 1 and {MAX_MEMBERS}"));
        }
        let names: Vec<String> = (0..c.run_spec.members).map(node_name).collect();
        let mut nodes = c.schedule.iter().filter_map(|(_, action)| action.node());
        if let Some(unknown) = nodes.find(|n| !names.iter().any(|name| name == n)) {
            return Err(format!(
                "invalid scenario: node {unknown:?} is not one of its {} members",
                names.len()
            ));
        }
        c.drift.resize(c.run_spec.members, 0);
        c.validate().map(|()| c)
    }
}

impl Configuration {
    /// Applies one line of a saved scenario: a setting or a timed event.
    fn read_line(&mut self, w: &mut Words<'_>) -> Result<(), String> {
        let Ok(key) = w.next("a setting") else { return Ok(()) };
        let (run_spec, t) = (&mut self.run_spec, &mut self.stack_params);
        match key {
            "reaches" => {
                self.reaches.insert(w.next("a coverage mark")?.parse()?);
            }
            "seed" => self.seed = w.number(key)?,
            "profile" => run_spec.profile = w.next(key)?.parse()?,
            "members" => run_spec.members = w.number(key)?,
            "features" => {
                for name in w.rest() {
                    *run_spec.feature_flag_mut(name.parse()?) = true;
                }
            }
            "metadata" => self.metadata = true,
            "uniform" => t.uniform = true,
            "discard_delivered_msgs" => t.discard_delivered_msgs = true,
            "transport" => t.transport = w.next(key)?.parse()?,
            "windows" => {
                run_spec.stack = Stack::WindowBased;
                t.windows =
                    Some(WindowCapacity { messages: w.number(key)?, bytes: w.number(key)? });
            }
            "max_credits" => t.max_credits = w.number(key)?,
            "min_threshold" => t.min_threshold = Some(w.number(key)?),
            "stable_max_bytes" => t.stable_max_bytes = w.number(key)?,
            "frag_size" => t.frag_size = w.number(key)?,
            "max_size" => t.max_size = w.number(key)?,
            "state_window" => t.state_window = Some(w.number(key)?),
            "state_padding" => self.padding = w.number(key)?,
            "largest_payload" => self.largest = w.number(key)?,
            "delay" => {
                self.link.delay = seconds(w.next("the delay")?)?;
                self.link.jitter = seconds(w.next("the jitter")?)?;
            }
            "bandwidth" => self.link.bandwidth = Some(w.number(key)?),
            "queue" => self.link.queue = Some(w.number(key)?),
            "mtu" => self.link.mtu = w.number(key)?,
            "path_mtu" => self.link.path_mtu = w.number(key)?,
            "loss" => self.link.loss = w.number(key)?,
            "duplication" => self.link.duplication = w.number(key)?,
            "reordering" => self.link.reordering = w.number(key)?,
            "drift" => {
                while w.peek().is_some() {
                    self.drift.push(w.number(key)?);
                }
            }
            time => {
                let at = seconds(time).map_err(|_| format!("unknown setting {time:?}"))?;
                self.schedule.push((at, super::Action::read(w)?));
            }
        }
        w.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::{Generator, RunSpecSource};

    #[test]
    fn saved_configuration_round_trips() {
        for seed in 0..60 {
            let drawn = Configuration::draw(seed, &Generator::default().run_spec(seed));
            let read: Configuration = drawn.to_string().parse().unwrap();
            assert_eq!(format!("{read:?}"), format!("{drawn:?}"), "seed {seed}");
        }
    }

    #[test]
    fn errors_name_their_cause() {
        let error = |text: &str| text.parse::<Configuration>().unwrap_err();
        assert_eq!(error("seed 1\nspeed 2"), "line 2: unknown setting \"speed\"");
        assert!(error("1s start Z").contains("\"Z\""));
        assert!(error("features vsync\nwindows 8 1000").contains("view_synchrony"));
    }
}
