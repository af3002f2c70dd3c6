//! The attributes and checks that the discovery protocols share.

use rgroups_core::plan::{PlanProblem, StackPlan};
use rgroups_core::protocols::gms::GmsConfig;
use rgroups_core::protocols::transport::TransportConfig;
use std::ops::Deref;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Like `attributes!`, and appends the attributes of JGroups' `Discovery`. Also defines `layer`,
/// which builds the discovery layer with the protocol id `$id`.
macro_rules! discovery_attributes {
    ($(#[doc = $doc:literal])* pub struct $name:ident for $protocol:literal as $id:ident {
        $($fields:tt)*
    }) => {
        rgroups_core::attributes! {
            $(#[doc = $doc])*
            pub struct $name for $protocol {
                $($fields)*
                /// How long a joining member waits for the lookup and for responses, unless a
                /// coordinator responds earlier. In milliseconds, default `GMS.join_timeout`.
                join_wait: Option<std::time::Duration> = None,
                /// Whether the first response from a coordinator ends the wait. Default true.
                break_on_coord_rsp: bool = true,
                /// Whether responses list all members with a known address instead of only the
                /// responder. Default false.
                return_entire_cache: bool = false,
                /// If not 0, only the first N members of the view respond to joining members.
                /// Default 0.
                max_rank_to_reply: u32 = 0,
                /// Maximum number of members listed in one request or response. Default 500.
                max_members_in_discovery_request: u32 = 500,
                /// Whether the coordinator sends the members of a new view each other's addresses.
                /// Default true.
                send_cache_on_join: bool = true,
            }
        }

        impl $name {
            fn layer(&self) -> Box<dyn rgroups_core::Protocol> {
                use rgroups_core::protocols::discovery::{Discovery, TcpPingConfig};
                let defaults = TcpPingConfig::default();
                let settings = TcpPingConfig {
                    port_range: 0,
                    join_wait: self.join_wait.unwrap_or(defaults.join_wait),
                    break_on_coord_rsp: self.break_on_coord_rsp,
                    return_entire_cache: self.return_entire_cache,
                    max_rank_to_reply: self.max_rank_to_reply,
                    max_members_in_discovery_request: self.max_members_in_discovery_request,
                    send_cache_on_join: self.send_cache_on_join,
                    ..defaults
                };
                let id = rgroups_core::wire::ProtId::$id;
                Box::new(Discovery::with_provider_and_settings($protocol, id, settings))
            }
        }
    };
}

/// Like `discovery_attributes!`, and appends the attributes of a writable store. Also defines
/// `cleanup`.
macro_rules! store_attributes {
    ($(#[doc = $doc:literal])* pub struct $name:ident for $protocol:literal as $id:ident {
        $($fields:tt)*
    }) => {
        $crate::settings::discovery_attributes! {
            $(#[doc = $doc])*
            pub struct $name for $protocol as $id {
                $($fields)*
                /// Whether the coordinator removes the entries of all members outside its view.
                /// Default false, so that a crashed member may leave its entry behind.
                remove_all_data_on_view_change: bool = false,
                /// Whether the coordinator removes the entries of other coordinators. Default false.
                remove_old_coords_on_view_change: bool = false,
            }
        }

        impl $name {
            /// Returns the entries that the coordinator removes from the store.
            #[must_use]
            pub fn cleanup(&self) -> $crate::store::Cleanup {
                use $crate::store::Cleanup;
                match (self.remove_all_data_on_view_change, self.remove_old_coords_on_view_change) {
                    (true, _) => Cleanup::All,
                    (false, true) => Cleanup::Coordinators,
                    (false, false) => Cleanup::None,
                }
            }
        }
    };
}

pub(crate) use {discovery_attributes, store_attributes};

/// Returns `GMS.join_timeout`.
pub(crate) fn join_timeout(plan: &StackPlan) -> Option<Duration> {
    plan.config::<GmsConfig>().map(|gms| gms.join_timeout)
}

/// Returns the transport's `bind_port` and `port_range`, unless it binds an ephemeral port.
pub(crate) fn transport_ports(plan: &StackPlan) -> Option<(u16, u16)> {
    let ports = match plan.transport()? {
        TransportConfig::Udp(c) => (c.bind_port, c.port_range),
        TransportConfig::Tcp(c) => (c.bind_port, c.port_range),
        TransportConfig::InProcess(_) => return None,
    };
    Some(ports).filter(|(port, _)| *port != 0)
}

/// Returns `first` and the next `range` ports, or no port if `first` is unknown.
pub(crate) fn ports(first: Option<u16>, range: u16) -> impl Iterator<Item = u16> + Clone {
    first.into_iter().flat_map(move |first| RangeInclusive::new(first, first.saturating_add(range)))
}

/// Returns the text of an optional attribute, unless it is blank.
pub(crate) fn non_blank(value: &Option<impl Deref<Target = str>>) -> Option<&str> {
    value.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

/// Returns the problem of a protocol that probes the transport's port when that port is ephemeral.
pub(crate) fn no_fixed_port(protocol: &'static str) -> PlanProblem {
    let what = format!(
        "{protocol}.port is unset and the transport's bind_port is 0, so the port of the other \
         members is unknown; set one of them"
    );
    PlanProblem::error(&[(protocol, "port")], what)
}

/// Returns the problem of a build that lacks `feature`, which `subject` needs.
pub(crate) fn missing_feature(protocol: &'static str, subject: &str, feature: &str) -> PlanProblem {
    let why = format!(
        "{subject} requires the cargo feature `{feature}` of rgroups (`full` for the command)"
    );
    PlanProblem::Unavailable { protocol, why }
}
