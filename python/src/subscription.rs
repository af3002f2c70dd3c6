//! Reading a topic, one message at a time.

use cbor2::Value;
use pyo3::prelude::*;
use rgroups::Diagnose;
use rgroups::topic::{Gap, Item};

use crate::address::Address;
use crate::fork::Owned;
use crate::operation::Operation;
use crate::reader::Reader;
use crate::value::{HeaderMap, Plain, from_headers};

type Messages = rgroups::topic::Subscription<Value>;

#[derive(IntoPyObject)]
enum Content {
    Value(Plain),
    /// The fields of `rgroups.Gap`.
    Gap((&'static str, String, &'static str, Option<Address>, Option<u64>)),
}

/// The source, content, headers and topic of an item. A gap has no source.
type Fields = (Option<Address>, Content, HeaderMap, Option<String>);

fn fields(item: Item<Value>) -> Option<Fields> {
    match item {
        Item::Message(message) => {
            let headers = (!message.headers.is_empty()).then(|| from_headers(&message.headers));
            let (source, value) = (Address(message.source), Content::Value(Plain(message.value)));
            Some((Some(source), value, headers, message.topic.map(String::from)))
        }
        Item::Gap(gap) => Some((None, describe(&gap), None, None)),
        // Only a subscription that has fetched a state gets these.
        Item::StateRequest(_) => None,
    }
}

fn describe(gap: &Gap) -> Content {
    let (kind, member, count) = match *gap {
        Gap::Separated => ("separated", None, None),
        Gap::MemberLost { member } => ("member_lost", Some(member), None),
        Gap::Overflow { count } => ("overflow", None, Some(count)),
        Gap::CutOff => ("cut_off", None, None),
        Gap::Decode { from, .. } => ("decode", Some(from), Some(1)),
        Gap::Dropped { from } => ("dropped", Some(from), None),
        _ => ("dropped", None, None),
    };
    Content::Gap((kind, gap.to_string(), gap.code(), member.map(Address), count))
}

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Subscription(Owned<Reader<Messages>>);

impl Subscription {
    pub(crate) fn new(messages: Messages) -> Self {
        Self(Owned::new(Reader::new(messages)))
    }

    fn settle(&self, action: fn(&mut Messages)) -> PyResult<()> {
        // During a read, there is no current message.
        let _ = self.0.get()?.with(action);
        Ok(())
    }
}

#[pymethods]
impl Subscription {
    /// Consumes the current message, and returns the next item if one is ready.
    fn try_next(&self, task: u64) -> PyResult<Option<Fields>> {
        let next = |messages: &mut Messages| rgroups::with_task_id(task, || messages.try_next());
        Ok(self.0.get()?.with(next)?.flatten().and_then(fields))
    }

    /// Consumes the current message, and waits for the next item. The result is `None` at the end.
    fn next(&self) -> PyResult<Operation> {
        self.0.get()?.read(|mut messages| {
            Operation::infallible(async move {
                loop {
                    if let Some(fields) = fields(messages.as_mut()?.next().await?) {
                        return Some(fields);
                    }
                }
            })
        })
    }

    fn ack(&self) -> PyResult<()> {
        self.settle(Messages::ack)
    }

    fn fail(&self) -> PyResult<()> {
        self.settle(Messages::fail)
    }

    fn close(&self) -> PyResult<()> {
        self.0.get()?.close();
        Ok(())
    }
}
