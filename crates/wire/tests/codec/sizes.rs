//! Guards the in-memory size of messages, which are moved frequently.
use core::mem::size_of;

#[test]
fn message_and_header_sizes_are_bounded() {
    assert!(size_of::<rgroups_wire::Header>() <= 48, "{}", size_of::<rgroups_wire::Header>());
    assert!(size_of::<rgroups_wire::Message>() <= 232, "{}", size_of::<rgroups_wire::Message>());
}
