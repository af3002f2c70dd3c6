//! The encoding of requests and responses. It is cheaper than protobuf, and needs no code generator.

use bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A request or a response.
pub struct Sample {
    /// The topic, or `None` if the server is to return the data.
    pub topic: Option<u8>,
    pub due: u64,
    pub data: Bytes,
}

const NO_TOPIC: u8 = u8::MAX;

pub struct SampleCodec;

impl Codec for SampleCodec {
    type Encode = Sample;
    type Decode = Sample;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for SampleCodec {
    type Item = Sample;
    type Error = Status;

    fn encode(&mut self, sample: Sample, buffer: &mut EncodeBuf) -> Result<(), Status> {
        buffer.put_u8(sample.topic.unwrap_or(NO_TOPIC));
        buffer.put_u64(sample.due);
        buffer.put_slice(&sample.data);
        Ok(())
    }
}

impl Decoder for SampleCodec {
    type Item = Sample;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf) -> Result<Option<Sample>, Status> {
        let topic = match buffer.get_u8() {
            NO_TOPIC => None,
            topic => Some(topic),
        };
        let due = buffer.get_u64();
        let data = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(Sample { topic, due, data }))
    }
}
