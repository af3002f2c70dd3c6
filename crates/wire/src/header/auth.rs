//! The header of AUTH, which authenticates joining members.

use crate::error::DecodeErrorKind;
use crate::primitive::WriteExt;
use crate::{Decode, Decoded, Encode, Reader, Writer};
use alloc::string::String;
use bytes::Bytes;

/// The token in an AUTH header, which proves that the sender may join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// `FixedMembershipToken` (magic 16): the sender's address must be in a configured list.
    FixedMembership(Option<String>),
    /// `X509Token` (magic 17): a value encrypted with a certificate's key.
    X509(Option<Bytes>),
    /// `RegexMembership` (identified by class name): the sender's address or name must match a
    /// regular expression.
    Regex,
    /// `Krb5Token` (identified by class name): a Base64-encoded Kerberos ticket.
    Kerberos(Option<String>),
    /// A token of any other class. JGroups does not delimit a token's body, so the class must write
    /// exactly one nullable byte array (`Util.writeByteBuffer`).
    Custom {
        /// The fully qualified name of the Java class.
        class: String,
        /// The body.
        body: Option<Bytes>,
    },
}

const FIXED_MEMBERSHIP: i16 = 16;
const X509: i16 = 17;
const BY_NAME: i16 = -1;
const REGEX: &str = "org.jgroups.auth.RegexMembership";
const KERBEROS: &str = "org.jgroups.auth.Krb5Token";

/// Matches `AuthHeader.writeTo` after the presence byte.
///
/// | bytes | field |
/// |-------|-------|
/// | 2 | magic id of the token's class, −1 if it has none |
/// | utf | class name, only if the magic id is −1 |
/// | … | body of the token |
impl Encode for AuthToken {
    fn encode(&self, w: &mut impl Writer) {
        match self {
            AuthToken::FixedMembership(token) => {
                w.i16(FIXED_MEMBERSHIP);
                w.str(token.as_deref());
            }
            AuthToken::X509(value) => {
                w.i16(X509);
                w.buf(value.as_ref());
            }
            AuthToken::Regex => {
                w.i16(BY_NAME);
                w.utf(REGEX);
            }
            AuthToken::Kerberos(ticket) => {
                w.i16(BY_NAME);
                w.utf(KERBEROS);
                w.str(ticket.as_deref());
            }
            AuthToken::Custom { class, body } => {
                w.i16(BY_NAME);
                w.utf(class);
                w.buf(body.as_ref());
            }
        }
    }
}

impl Decode for AuthToken {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "AUTH token";
        let magic = r.i16(FIELD)?;
        Ok(match magic {
            FIXED_MEMBERSHIP => AuthToken::FixedMembership(r.str(FIELD)?),
            X509 => AuthToken::X509(r.buf(FIELD)?),
            BY_NAME => match r.utf(FIELD)?.as_str() {
                REGEX => AuthToken::Regex,
                KERBEROS => AuthToken::Kerberos(r.str(FIELD)?),
                class => AuthToken::Custom { class: class.into(), body: r.buf(FIELD)? },
            },
            n => return Err(r.error(FIELD, DecodeErrorKind::BadTag(u32::from(n as u16)))),
        })
    }
}
