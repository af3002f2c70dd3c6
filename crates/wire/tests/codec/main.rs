//! Tests of the codecs against golden vectors and captured traffic.

#[path = "../common/mod.rs"]
mod common;
mod envelope;
mod golden;
mod net;
mod session;

mod captures;
mod foreign;
mod frames;
mod java_streams;
mod layouts;
mod route;
mod runs;
mod sizes;
mod stable_payload;
mod tcp;
mod truncate;
