//! Values shared by all layers: views, digests, messages, time and capabilities.

pub mod any_value;
pub mod attributes;
pub mod batch;
pub mod bind_addr;
pub mod capabilities;
pub mod digest;
pub mod endpoint;
pub mod extension;
pub mod foreign_traffic;
pub mod group;
pub mod message;
pub mod message_batch;
pub mod message_run;
pub mod metadata;
pub mod rejection;
pub mod rng;
pub mod secret;
pub mod send;
pub mod signature;
pub mod small_map;
pub mod state_contents;
pub mod suspensions;
pub mod suspicion;
pub mod time;
pub mod token;
pub mod view;
