//! The Rust replacement of `Shop.java`; see docs/guide/migration.md.
//!
//! `cargo run -p rgroups --features jgroups-objects,unstable --example migration -- STACK NAME`

use rgroups::jgroups::ReplicatedMap;
use rgroups::streamable::{DecodeError, Decoder, Reader, Streamable, WriteExt, Writer};
use rgroups::{AckOptions, Channel, Config, Event, Events, Message, ObjectValue, Payload};

type Error = Box<dyn std::error::Error + Send + Sync>;

const ORDER: &str = "Shop$Order";
const DECODERS: &[Decoder] = &[Decoder::named(ORDER, |r| read_order(r).map(drop))];

fn read_order(r: &mut Reader) -> Result<(String, i64), DecodeError> {
    Ok((r.utf("shop")?, r.i64("number")?))
}

fn order(shop: &str, number: i64) -> ObjectValue {
    let mut fields = Vec::new();
    fields.utf(shop);
    fields.i64(number);
    Streamable::named(ORDER, &fields).into()
}

async fn place_order(orders: &ReplicatedMap, shop: &str, number: i64) -> Result<(), Error> {
    orders.put(format!("{shop} {number}"), number).await?;
    let message = Message::multicast(order(shop, number));
    orders.channel().send_and_wait(message, AckOptions::default()).await?.require_survivors()?;
    Ok(())
}

async fn receive(mut events: Events) -> Result<(), Error> {
    while let Some(event) = events.next().await {
        if let Event::Message(message) = &event
            && let Payload::Object(ObjectValue::Streamable(order)) = message.payload()
        {
            let (shop, number) = read_order(&mut Reader::new(order.bytes()))?;
            println!("received {} {number}", shop.escape_debug());
        } else if let Event::MessageSkipped { class, .. } = event {
            eprintln!("error: {class} has no decoder");
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    run(&std::env::args().skip(1).collect::<Vec<_>>()).await
}

pub(crate) async fn run(args: &[String]) -> Result<(), Error> {
    let [stack, name] = args else { return Err("usage: migration STACK NAME".into()) };
    let builder = Channel::builder(Config::load(stack)?).name(name).decoders(DECODERS);
    // Every key has one writer, so the map needs no total order.
    let (orders, events) = ReplicatedMap::builder(builder).unordered().connect("shop").await?;
    let receiver = tokio::spawn(receive(events));
    println!("ready");

    let enter = std::thread::spawn(|| std::io::stdin().read_line(&mut String::new()));
    for number in (0i64..).take_while(|_| !enter.is_finished()) {
        match place_order(&orders, name, number).await {
            Ok(()) => println!("confirmed {name} {number}"),
            Err(error) => println!("unconfirmed {name} {number}: {error}"),
        }
        if let Some(evicted) = orders.channel().evicted() {
            return Err(evicted.clone().into());
        }
    }
    for (key, _) in orders.entries() {
        if let ObjectValue::Str(key) = key {
            println!("stored {}", key.escape_debug());
        }
    }
    orders.close().await?;
    receiver.await??;
    println!("left");
    Ok(())
}
