//! A replicated counter. A joining member starts from another member's state and misses no
//! increment.
//!
//! ```text
//! cargo run --example state_transfer
//! ```

use rgroups::{Channel, Config, Event, Events, Message, block_on};
use std::time::Duration;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const INCREMENTS: u64 = 1000;

/// One member's replica of the counter.
struct Counter {
    events: Events,
    value: u64,
}

impl Counter {
    /// Applies increments and serves state requests until the value reaches `goal` or the channel
    /// closes.
    async fn follow(&mut self, goal: u64) -> Result<(), Failure> {
        while self.value < goal {
            match self.events.next().await {
                Some(Event::Message(m)) if m.text() == Some("+1") => self.value += 1,
                // The value includes all earlier events and no later ones.
                Some(Event::StateRequested(r)) => r.send(self.value.to_string()).await?,
                Some(_) => {}
                None => break,
            }
        }
        Ok(())
    }
}

async fn join(config: &Config, name: &str) -> Result<(Channel, Counter), Failure> {
    let builder = Channel::builder(config.clone()).name(name);
    let timeout = Duration::from_secs(30);
    let (ch, events, state) = builder.connect_with_state("counter", timeout).await?;
    let value = match state {
        Some(state) => std::str::from_utf8(state.bytes())?.parse()?,
        None => 0, // the first member
    };
    println!("{name} starts at {value}");
    Ok((ch, Counter { events, value }))
}

pub(crate) fn main() -> Result<(), Failure> {
    let config = Config::in_process().set("SHARED_LOOPBACK", "hub", "counter example")?;
    let (a, mut at_a) = block_on(join(&config, "A"))?;
    let first = std::thread::spawn(move || {
        block_on(at_a.follow(u64::MAX))?;
        Ok::<_, Failure>(at_a.value)
    });
    let sender = a.clone();
    let increments = std::thread::spawn(move || {
        (0..INCREMENTS).try_for_each(|_| {
            std::thread::sleep(Duration::from_millis(1));
            block_on(sender.send(Message::multicast("+1")))
        })
    });
    // B joins while A is still sending.
    let (b, mut at_b) = block_on(join(&config, "B"))?;
    block_on(at_b.follow(INCREMENTS))?;
    increments.join().map_err(|_| "the sender thread panicked")??;
    block_on(b.close())?;
    block_on(a.close())?;
    let at_a = first.join().map_err(|_| "the event thread of member A panicked")??;
    println!("final value at A: {at_a}, at B: {}", at_b.value);
    if at_a == at_b.value {
        Ok(())
    } else {
        Err("members A and B ended with different counter values".into())
    }
}
