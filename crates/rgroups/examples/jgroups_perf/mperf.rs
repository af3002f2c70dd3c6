//! A member of MPerf, which multicasts for a fixed time and counts the messages that it receives.
//! It follows the settings `time` and `msg_size`.

use super::Error;
use bytes::Bytes;
use rgroups::streamable::{Decoder, Reader, Streamable, WriteExt, Writer};
use rgroups::{Address, Channel, ChannelBuilder, Event, Flags, Message, ObjectValue, Payload};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

/// The id and the class of the header, whose only byte is the kind of the message.
const HEADER_ID: i16 = 202;
const HEADER_CLASS: i16 = 77;
const DECODERS: &[Decoder] = &[Decoder::magic(HEADER_CLASS, |r| r.u8("kind").map(drop))];

const DATA: &[u8] = &[1];
const START: &[u8] = &[2];
const RESULT: &[u8] = &[4];
const SETTING: &[u8] = &[6];
const SETTINGS_REQUEST: &[u8] = &[7];
const SETTINGS: &[u8] = &[8];
const EXIT: &[u8] = &[9];

pub(super) async fn run(builder: ChannelBuilder) -> Result<(), Error> {
    let (channel, mut events) = builder.decoders(DECODERS).connect("mperf").await?;
    let request = Message::unicast(channel.view().coordinator(), Payload::Empty);
    channel.send(with_kind(SETTINGS_REQUEST, request)).await?;
    println!("joined");

    let mut settings = Settings::default();
    let received = Arc::new(AtomicI64::new(0));
    while let Some(event) = events.next().await {
        let Event::Message(message) = event else { continue };
        let Some(sender) = message.source() else { continue };
        match message.java_header(HEADER_ID).map(|kind| &kind[..]) {
            Some(DATA) => {
                received.fetch_add(1, Ordering::Relaxed);
            }
            Some(START) => {
                let time = Duration::from_secs(settings.number("time", 60)?.into());
                let payload = vec![0; settings.number("msg_size", 1000)? as usize].into();
                let test = test(channel.clone(), sender, time, payload, Arc::clone(&received));
                tokio::spawn(async { test.await.inspect_err(|error| eprintln!("error: {error}")) });
            }
            Some(SETTING) => settings.read_one(&mut fields(&message)?)?,
            Some(SETTINGS) => {
                let mut r = fields(&message)?;
                for _ in 0..r.i32("number of settings")? {
                    settings.read_one(&mut r)?;
                }
            }
            Some(SETTINGS_REQUEST) => {
                let response = Message::unicast(sender, settings.to_object());
                channel.send(with_kind(SETTINGS, response)).await?;
            }
            Some(EXIT) => break,
            _ => {}
        }
    }
    Ok(channel.close().await?)
}

/// Multicasts for `time`, and reports the number of received messages to `initiator`.
async fn test(
    channel: Channel,
    initiator: Address,
    time: Duration,
    payload: Bytes,
    received: Arc<AtomicI64>,
) -> Result<(), Error> {
    received.store(0, Ordering::Relaxed);
    let start = Instant::now();
    while start.elapsed() < time {
        channel.send(with_kind(DATA, Message::multicast(payload.clone()))).await?;
    }
    let mut result = Vec::new();
    result.clong(start.elapsed().as_millis().try_into()?);
    result.clong(received.load(Ordering::Relaxed));
    // There are no counts by sender.
    result.cint(0);
    let result = Message::unicast(initiator, object("Result", &result)).with_flags(Flags::OOB);
    Ok(channel.send(with_kind(RESULT, result)).await?)
}

fn with_kind(kind: &'static [u8], message: Message) -> Message {
    message.with_java_header(HEADER_ID, HEADER_CLASS, kind)
}

fn object(class: &str, fields: &[u8]) -> ObjectValue {
    Streamable::named(&format!("org.jgroups.tests.perf.MPerf${class}"), fields).into()
}

fn fields(message: &Message) -> Result<Reader, Error> {
    match message.payload() {
        Payload::Object(ObjectValue::Streamable(object)) => Ok(Reader::new(object.bytes())),
        other => Err(format!("expected a Streamable, got {other:?}").into()),
    }
}

/// The settings of the group. Each value is a type tag followed by a number or a boolean.
#[derive(Default)]
struct Settings(BTreeMap<String, Bytes>);

impl Settings {
    fn read_one(&mut self, r: &mut Reader) -> Result<(), Error> {
        let name = r.str("name")?.unwrap_or_default();
        self.0.insert(name, r.buf("value")?.unwrap_or_default());
        Ok(())
    }

    fn number(&self, name: &str, default: u32) -> Result<u32, Error> {
        let Some(value) = self.0.get(name) else { return Ok(default) };
        let mut r = Reader::new(value.clone());
        r.u8("type")?;
        Ok(r.cint("number")?.try_into()?)
    }

    fn to_object(&self) -> ObjectValue {
        let mut fields = Vec::new();
        fields.u32(self.0.len() as u32);
        for (name, value) in &self.0 {
            fields.str(Some(name));
            fields.buf(Some(value));
        }
        object("Configuration", &fields)
    }
}
