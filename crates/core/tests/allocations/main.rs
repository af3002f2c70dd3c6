//! Counts the allocations per multicast under steady load, from the send through all layers and
//! codecs to delivery at every member, and to stability.
//!
//! A message must not need an allocation of its own. The remaining allocations are amortized over
//! the messages of a packet, an encoding buffer or a STABLE round.

mod cluster;

use bytes::Bytes;
use cluster::Cluster;
use rgroups_core::SocketLimits;
use rgroups_core::plan::StackPlan;
use rgroups_core::wire::route::{Route, RouteKind};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The number of allocations of this thread, so that concurrent tests do not interfere.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

struct CountingAllocator;

// SAFETY: all calls are forwarded to the system allocator, and counting does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller's contract is the same as that of the system allocator.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: as above; the memory came from the system's allocator.
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: as above.
        unsafe { System.realloc(at, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Returns the allocations per delivery once buffers and windows have stopped growing. In each
/// turn, each of four members sends `messages` messages of `size` bytes.
fn allocations_per_delivery(size: usize, messages: usize, total_order: bool) -> f64 {
    const TURNS: usize = 10;
    let mut cluster = Cluster::formed(4, total_order);
    let payload = Bytes::from(vec![7; size]);
    (0..TURNS).for_each(|_| cluster.burst(messages, &payload));
    let (delivered, allocated) = (cluster.delivered(), ALLOCATIONS.get());
    (0..TURNS).for_each(|_| cluster.burst(messages, &payload));
    let delivered = cluster.delivered() - delivered;
    assert_eq!(delivered, (TURNS * messages * 16) as u64, "all members deliver all messages");
    (ALLOCATIONS.get() - allocated) as f64 / delivered as f64
}

#[test]
fn a_multicast_of_64_bytes_costs_no_allocation_of_its_own() {
    let each = allocations_per_delivery(64, 500, false);
    assert!(each < 0.08, "{each:.3} allocations per delivery");
}

#[test]
fn a_multicast_of_1000_bytes_costs_no_allocation_of_its_own() {
    let each = allocations_per_delivery(1000, 500, false);
    assert!(each < 0.3, "{each:.3} allocations per delivery");
}

/// Like [`allocations_per_delivery`], for `turns` turns of 64-byte unicasts.
fn allocations_per_unicast(plan: &StackPlan, turns: usize, messages: usize) -> f64 {
    let mut cluster = Cluster::with_plan(4, plan);
    cluster.unicast = true;
    let payload = Bytes::from(vec![7; 64]);
    (0..turns).for_each(|_| cluster.burst(messages, &payload));
    let (delivered, allocated) = (cluster.delivered(), ALLOCATIONS.get());
    (0..turns).for_each(|_| cluster.burst(messages, &payload));
    let delivered = cluster.delivered() - delivered;
    assert_eq!(delivered, (turns * messages * 4) as u64);
    (ALLOCATIONS.get() - allocated) as f64 / delivered as f64
}

#[test]
fn a_unicast_costs_no_allocation_of_its_own() {
    let each = allocations_per_unicast(&StackPlan::in_process(), 10, 500);
    assert!(each < 0.15, "{each:.3} allocations per delivery");
}

/// Every unicast is acknowledged. Only chunks and window segments are allocated.
#[test]
fn a_lone_unicast_and_its_acknowledgement_cost_no_allocation_of_their_own() {
    let plan = StackPlan::in_process().with("UNICAST3", "ack_threshold", "1");
    let each = allocations_per_unicast(&plan, 2000, 1);
    assert!(each < 0.1, "{each:.3} allocations per delivery");
}

#[test]
fn the_acknowledgement_of_a_synchronous_send_costs_no_allocation_of_its_own() {
    const SENDS: u64 = 2000;
    let (mut cluster, payload) = (Cluster::formed(4, false), Bytes::from(vec![7; 64]));
    let mut allocations = 0;
    for op in 0..SENDS {
        cluster.deliver_synchronous(op, &payload);
        let before = ALLOCATIONS.get();
        cluster.settle();
        allocations += ALLOCATIONS.get() - before;
    }
    assert_eq!(cluster.counter("RSVP", "syncs_complete"), SENDS);
    let each = allocations as f64 / cluster.counter("RSVP", "acks_sent") as f64;
    assert!(each < 0.1, "{each:.3} allocations per acknowledgement");
}

#[test]
fn a_multicast_in_total_order_costs_no_allocation_of_its_own() {
    let each = allocations_per_delivery(64, 500, true);
    assert!(each < 0.15, "{each:.3} allocations per delivery");
}

/// On Ethernet, each chunk of such a topic is a dozen fragments. As individual messages, they need
/// more than five allocations each. The count includes the acknowledgements, reports and probes.
#[test]
fn the_fragments_of_a_direct_topic_share_most_allocations() {
    const TURNS: usize = 10;
    const MESSAGES: usize = 300;
    let plan = StackPlan::udp().without("FD_SOCK2").with_routes();
    let ethernet = SocketLimits { datagram_size: Some(1_472), ..SocketLimits::default() };
    let mut cluster = Cluster::with_socket(4, &plan, ethernet);
    let route = Route::new(RouteKind::Topic, "steady");
    cluster.subscribe(&route);
    (0..TURNS).for_each(|_| cluster.publish(&route, MESSAGES, &[7; 1000]));

    let (fragments, allocated) = (cluster.counter("FRAG2", "num_frags_sent"), ALLOCATIONS.get());
    (0..TURNS).for_each(|_| cluster.publish(&route, MESSAGES, &[7; 1000]));
    let allocated = ALLOCATIONS.get() - allocated;
    let fragments = cluster.counter("FRAG2", "num_frags_sent") - fragments;
    assert!(fragments > (2 * TURNS * MESSAGES) as u64, "only {fragments} fragments");
    let each = allocated as f64 / fragments as f64;
    assert!(each < 3.0, "{each:.3} allocations per fragment");
}
