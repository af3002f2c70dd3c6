//! Tests of whole clusters in virtual time.

mod state_common;

mod acknowledgements;
mod behaviours;
mod coincidences;
mod congestion;
mod discovery;
mod exploration;
mod failed_links;
mod failure_detection;
mod feedback;
mod host_faults;
mod idle;
mod invariants;
mod joining;
mod last_messages;
mod leaving;
mod loss;
mod map;
mod merge_delivery;
mod merging;
mod mixed_stacks;
mod objects;
mod order;
mod regressions;
mod rpc;
mod scenarios;
mod seeds;
mod sparse_monitoring;
mod state_streaming;
mod state_transfer;
mod swarm;
mod tail_checks;
mod tail_repair;
mod view_change_cost;
mod view_synchrony;
