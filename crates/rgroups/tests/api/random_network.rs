//! The network that a seed selects in the random tests.

use rgroups::testing::TestNet;
use rgroups::{ChannelBuilder, Config};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Network {
    uses_tcp: bool,
    /// In bits per second. `None` is unlimited.
    link_rate: Option<u64>,
    /// Whether the members declare their topics broadcast.
    broadcasts: bool,
}

impl Network {
    /// Selects TCP for three seeds of seven, a link rate for two of five, and broadcast topics for three of
    /// eleven. The tests' other choices have periods that are coprime to these, so all combinations occur.
    pub(crate) fn of(seed: u64) -> Self {
        let link_rate = match seed % 5 {
            0 => Some(10_000_000),
            1 => Some(100_000_000),
            _ => None,
        };
        let broadcasts = matches!(seed % 11, 2 | 5 | 8);
        Self { uses_tcp: matches!(seed % 7, 2 | 3 | 5), link_rate, broadcasts }
    }

    /// Sets the link rate, and makes all members check their invariants.
    pub(crate) fn prepare(self, net: &TestNet) {
        net.set_link_rate(self.link_rate);
        net.enable_checks();
    }

    pub(crate) fn declare_topics(self, builder: ChannelBuilder) -> ChannelBuilder {
        if self.broadcasts { builder.broadcast("") } else { builder }
    }

    pub(crate) fn broadcasts(self) -> bool {
        self.broadcasts
    }

    pub(crate) fn uses_tcp(self) -> bool {
        self.uses_tcp
    }

    pub(crate) fn has_link_rate(self) -> bool {
        self.link_rate.is_some()
    }

    pub(crate) fn preset(self) -> Config {
        if self.uses_tcp { Config::tcp([]) } else { Config::udp() }
    }

    /// Returns the preset with rounds of STABLE that end within [`TestNet::check_at_rest`]. A longer
    /// rest would be slow, because a store is never idle.
    pub(crate) fn preset_for_store(self) -> Config {
        self.preset().set("STABLE", "desired_avg_gossip", "10s").expect("valid")
    }
}
