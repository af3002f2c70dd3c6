//! A member of UPerf, which answers the reads and writes of the others, and makes its own from one
//! task. It follows the settings `time` and `msg_size`.

use super::Error;
use rgroups::rpc::{CallOptions, ValueCall};
use rgroups::streamable::{Class, Decoder, Reader, Streamable, WriteExt, Writer};
use rgroups::{Address, Channel, ChannelBuilder, ObjectValue};
use std::future::{Ready, ready};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

// The numbers of the methods.
const START: i16 = 0;
const GET: i16 = 1;
const PUT: i16 = 2;
const GET_SETTINGS: i16 = 3;
const SET: i16 = 4;
const QUIT: i16 = 5;
const REPORT: i16 = 6;

// The magic numbers of the classes. Java members call GET and PUT with subclasses of `MethodCall`.
const GET_CALL: i16 = 1040;
const PUT_CALL: i16 = 1041;
const RESULTS: i16 = 1042;
const SETTINGS: i16 = 1043;

const DECODERS: &[Decoder] = &[
    Decoder::magic(GET_CALL, |r| r.take(6, "method and key").map(drop)),
    Decoder::magic(PUT_CALL, |r| {
        r.take(6, "method and key")?;
        r.counted("value").map(drop)
    }),
];

// JGroups' tags of the boxed types. The other settings are longs and doubles.
const BOOLEAN: u8 = 2;
const INTEGER: u8 = 12;

static SECONDS: AtomicU32 = AtomicU32::new(60);
static VALUE_LEN: AtomicU32 = AtomicU32::new(1000);
static NUMBERS: [(&str, &AtomicU32); 2] = [("time", &SECONDS), ("msg_size", &VALUE_LEN)];

pub(super) async fn run(builder: ChannelBuilder) -> Result<(), Error> {
    let builder = builder
        .decoders(DECODERS)
        .serve_values("", |_, args| match &args[..] {
            [ObjectValue::Streamable(call)] if call.class() == Class::Magic(GET_CALL) => {
                respond(value())
            }
            _ => respond(ObjectValue::Null),
        })
        .serve_values(GET, |_, _| respond(value()))
        .serve_values(PUT, |_, _| respond(ObjectValue::Null))
        .serve_values(GET_SETTINGS, |_, _| respond(settings()))
        .serve_values(SET, |_, args| {
            if let [ObjectValue::Str(name), ObjectValue::Int(number)] = &args[..] {
                set(name, number.unsigned_abs());
            }
            respond(ObjectValue::Null)
        })
        .serve_values(START, |caller, _| {
            let test = test(caller.channel().clone(), caller.source);
            tokio::spawn(async { test.await.inspect_err(|error| eprintln!("error: {error}")) });
            respond(ObjectValue::Null)
        })
        .serve_values(QUIT, |caller, _| {
            let channel = caller.channel().clone();
            tokio::spawn(async move { channel.close().await });
            respond(ObjectValue::Null)
        });
    let (channel, mut events) = builder.connect("uperf").await?;
    fetch_settings(&channel).await?;
    println!("joined");
    while events.next().await.is_some() {}
    Ok(())
}

fn respond(value: ObjectValue) -> Ready<Result<ObjectValue, String>> {
    ready(Ok(value))
}

fn value() -> ObjectValue {
    vec![0; VALUE_LEN.load(Ordering::Relaxed) as usize].into()
}

async fn call(channel: &Channel, to: Address, call: ValueCall) -> Result<ObjectValue, Error> {
    let mut responses =
        channel.call_values(to, call, CallOptions::default()).await?.require_all()?;
    Ok(responses.pop().ok_or("no response")?.1)
}

fn set(name: &str, number: u32) {
    if let Some((_, setting)) = NUMBERS.iter().find(|(known, _)| *known == name) {
        setting.store(number, Ordering::Relaxed);
    }
}

fn settings() -> ObjectValue {
    let mut fields = Vec::new();
    fields.u32(NUMBERS.len() as u32);
    for (name, setting) in NUMBERS {
        fields.str(Some(name));
        fields.u8(INTEGER);
        fields.u32(setting.load(Ordering::Relaxed));
    }
    Streamable::with_magic(SETTINGS, &fields).into()
}

async fn fetch_settings(channel: &Channel) -> Result<(), Error> {
    let response =
        call(channel, channel.view().coordinator(), ValueCall::new(GET_SETTINGS)).await?;
    let ObjectValue::Streamable(settings) = response else { return Err("no settings".into()) };
    let mut r = Reader::new(settings.bytes());
    for _ in 0..r.i32("number of settings")? {
        let name = r.str("name")?.unwrap_or_default();
        match r.u8("type")? {
            INTEGER => set(&name, r.u32("value")?),
            BOOLEAN => _ = r.bool("value")?,
            _ => _ = r.u64("value")?,
        }
    }
    Ok(())
}

/// Calls the members in turn, with one write for four reads, and reports to `initiator`.
async fn test(channel: Channel, initiator: Address) -> Result<(), Error> {
    let time = Duration::from_secs(SECONDS.load(Ordering::Relaxed).into());
    let view = channel.view();
    let start = Instant::now();
    // The round-trip times in nanoseconds.
    let mut reads = Vec::new();
    let mut writes = Vec::new();
    for (key, member) in (0i64..).zip(view.members().iter().cycle()) {
        if start.elapsed() >= time {
            break;
        }
        let (request, times) = match key % 5 {
            0 => (ValueCall::new(PUT).arg(key).arg(value()), &mut writes),
            _ => (ValueCall::new(GET).arg(key), &mut reads),
        };
        let sent = Instant::now();
        // A member that is no part of the benchmark answers with an error.
        if call(&channel, *member, request).await.is_ok() {
            times.push(sent.elapsed().as_nanos() as f64);
        }
    }

    let mut results = Vec::new();
    results.clong(reads.len().try_into()?);
    results.clong(writes.len().try_into()?);
    results.clong(start.elapsed().as_millis().try_into()?);
    for times in [reads, writes] {
        let min = times.iter().copied().fold(f64::MAX, f64::min);
        let max = times.iter().copied().fold(0.0, f64::max);
        let mean = times.iter().sum::<f64>() / times.len() as f64;
        results.bool(true);
        for figure in [min, mean, max] {
            results.u64(figure.to_bits());
        }
        // The ordinal of `TimeUnit.NANOSECONDS`.
        results.i32(0);
    }
    let results = Streamable::with_magic(RESULTS, &results);
    call(&channel, initiator, ValueCall::new(REPORT).arg(channel.address()).arg(results)).await?;
    Ok(())
}
