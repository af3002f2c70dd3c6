//! A custom protocol with a header and an attribute. `ZONE` labels outgoing messages with the
//! member's zone, and counts the received ones that crossed zones.
//!
//! Run it with `cargo run -p rgroups --features unstable --example custom_protocol`.

use rgroups::protocol::{
    Batch, CustomHeader, Cx, Decode, Decoded, DropReason, Encode, Flow, Interests, Message, ProtId,
    Protocol, ProtocolFactory, Reader, Spec, Traffic, Writer, attributes,
};
use rgroups::{Channel, ConfigLoader, Event, block_on};

attributes! {
    /// Counts messages from other zones.
    pub struct ZoneConfig for "ZONE" {
        /// The zone of this member. Default 0.
        zone: u16 = 0,
    }
}

impl ProtocolFactory for ZoneConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Zone { own: self.zone, crossed: 0 })
    }
}

struct ZoneHeader(u16);

impl CustomHeader for ZoneHeader {
    const ID: ProtId = ProtId(900);
}

impl Encode for ZoneHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.u16(self.0);
    }
}

impl Decode for ZoneHeader {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        r.u16("zone").map(Self)
    }
}

#[derive(Debug)]
struct Zone {
    own: u16,
    crossed: u64,
}

impl Protocol for Zone {
    fn spec(&self) -> Spec {
        let interests = Interests { down: Traffic::Both, ..Interests::default() };
        Spec { id: Some(ZoneHeader::ID), interests, ..Spec::new("ZONE") }
    }

    fn down(&mut self, msg: &mut Message, _cx: &mut Cx<'_>) -> Flow {
        msg.headers.put_custom(&ZoneHeader(self.own));
        Flow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        for header in batch.messages().iter().filter_map(|msg| msg.headers.custom()) {
            match header {
                Ok(ZoneHeader(zone)) => self.crossed += u64::from(zone != self.own),
                Err(_) => cx.drop_from_peer(DropReason::Malformed, Some(batch.src)),
            }
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("crossed", self.crossed);
    }
}

const STACK: &str = r#"<config>
    <UDP bind_addr="127.0.0.1" ip_ttl="0" mcast_port="45990"/> <PING/>
    <pbcast.NAKACK2/> <UNICAST3/> <pbcast.STABLE/> <pbcast.GMS/> <MFC/> <UFC/> <FRAG2/>
    <ZONE zone="${zone}"/>
</config>"#;

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let loader = ConfigLoader::new().register(ZoneConfig::default());
    let config = |zone| loader.clone().define("zone", zone).load_xml(STACK);
    block_on(async {
        let (a, mut events) = Channel::builder(config("1")?).connect("zones").await?;
        let b = Channel::builder(config("2")?).join("zones").await?;
        b.send(rgroups::Message::multicast("hello")).await?;
        while !matches!(events.next().await, Some(Event::Message(_)) | None) {}
        let counters =
            a.inspect().await.ok_or("cannot read the counters: the channel is closed")?.counters;
        println!("{:?}", counters.iter().find(|(protocol, ..)| protocol == "ZONE"));
        b.close().await?;
        Ok(a.close().await?)
    })
}
