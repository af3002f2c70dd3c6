//! MPING datagrams: a bare `BytesMessage` without version, packet flags or type id, sent to a
//! dedicated multicast group.

use crate::{Decoded, Message, Reader, Writer};
use bytes::Bytes;

/// The implicit type id of every MPING datagram.
const BYTES_MESSAGE: i16 = 0;

/// Writes a discovery request for the MPING group. The body of `message` must be `Body::Bytes`.
pub fn encode(message: &Message, w: &mut impl Writer) {
    message.encode_untyped(w);
}

/// Reads an MPING datagram.
pub fn decode(datagram: Bytes) -> Decoded<Message> {
    let mut r = Reader::new(datagram);
    let message = Message::decode_untyped(BYTES_MESSAGE, &mut r)?;
    r.finish("MPING datagram")?;
    Ok(message)
}
