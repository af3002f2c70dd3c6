//! Measures the overhead of the stack's dispatch loop, using no-op layers
//! (docs/internals/stack.md).

use super::{CLUSTER, SRC, measured};
use rgroups_core::plan::StackPlan;
use rgroups_core::stack::{Env, Stack};
use rgroups_core::{
    Batch, Command, Cx, Flow, Interests, Message, OpId, Protocol, Spec, Time, Traffic,
};
use std::time::{Duration, Instant};

/// The number of messages sent down, or of batches delivered up.
const TIMES: u64 = 1000;
const BATCH: u64 = 32;

/// A no-op layer. The top one sends a message per command; the bottom one delivers a batch per
/// turn.
#[derive(Debug)]
struct NoOpLayer {
    interests: Interests,
    bottom: bool,
    batches: Vec<Batch>,
}

impl Protocol for NoOpLayer {
    fn spec(&self) -> Spec {
        let interests = Interests { end_turn: self.bottom, ..self.interests };
        Spec {
            name: "IDLE",
            id: None,
            interests,
            provides: &[],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn on_command(&mut self, _: Command, cx: &mut Cx<'_>) {
        cx.send_down(Message::default());
    }

    fn down(&mut self, _: &mut Message, _: &mut Cx<'_>) -> Flow {
        if self.bottom { Flow::Stop } else { Flow::Pass }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        cx.deliver_up(self.batches.pop().expect("one for each turn"));
    }
}

/// Returns the interests of 16 layers that see all traffic, plus the layer that originates
/// messages.
pub(crate) fn sixteen_layers() -> Vec<Interests> {
    vec![Interests { down: Traffic::Both, up: Traffic::Both, ..Interests::default() }; 17]
}

/// Returns the interests of the layers of the default UDP stack.
pub(crate) fn udp() -> Vec<Interests> {
    StackPlan::udp().build().expect("a valid plan").iter().map(|l| l.spec().interests).collect()
}

fn stack(interests: &[Interests], mut batches: Vec<Batch>) -> Stack {
    let layer = |(i, interests): (usize, &Interests)| -> Box<dyn Protocol> {
        Box::new(NoOpLayer {
            interests: *interests,
            bottom: i == 0,
            batches: std::mem::take(&mut batches),
        })
    };
    let env = Env {
        local: SRC,
        name: "idle".into(),
        physical: ([127, 0, 0, 1], 1).into(),
        seed: 1,
        tracing: false,
    };
    let mut stack = Stack::new(interests.iter().enumerate().map(layer).collect(), env);
    stack.submit(Time::ZERO, Command::Connect { cluster: CLUSTER });
    stack
}

/// Runs `once` [`TIMES`] times with instruction counting, and returns the time taken.
fn timed(mut once: impl FnMut()) -> Duration {
    let began = Instant::now();
    measured(&mut || (0..TIMES).for_each(|_| once()));
    began.elapsed()
}

/// Sends messages down the stack. Returns their number and the time taken, including command
/// dispatch.
pub(crate) fn down(interests: &[Interests]) -> (u64, Duration) {
    let mut stack = stack(interests, Vec::new());
    (TIMES, timed(|| stack.submit(Time::ZERO, Command::Cancel(OpId(0)))))
}

/// Delivers batches up to the event queue. Returns the number of messages and the time taken.
pub(crate) fn up() -> (u64, Duration) {
    let mut batch = Batch::new(SRC, true, false);
    (0..BATCH).for_each(|_| batch.push(Message::default()));
    let mut stack = stack(&sixteen_layers(), vec![batch; TIMES as usize]);
    (TIMES * BATCH, timed(|| stack.end_turn(Time::ZERO)))
}

/// Prints wall-clock times. They depend on the machine, so they are not asserted.
pub(crate) fn print_times() {
    let best = |load: fn() -> (u64, Duration)| {
        let each = (0..20).map(|_| load()).map(|(n, took)| took.as_nanos() as f64 / n as f64);
        each.fold(f64::MAX, f64::min)
    };
    println!("{:7.1} ns down 16 layers (target: 150)", best(|| down(&sixteen_layers())));
    println!("{:7.1} ns down the layers of udp.xml (target: 60)", best(|| down(&udp())));
    println!("{:7.1} ns up 16 layers, in batches of 32 (target: 5)", best(up));
}
