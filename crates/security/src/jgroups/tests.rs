//! Tests of payload encryption and of the key list. Whole groups are tested through the public API.

use super::asym_encrypt::{may_use_next_key, needs_wrapping};
use super::cipher::{CipherMode, GroupKey, OVERHEAD, WRAPPER_OVERHEAD};
use super::key_list::{self, KeyEntry};
use bytes::Bytes;
use rgroups_core::wire::{Body, Encode as _, Flags, Header, Message, ProtId};
use rgroups_core::{Rng, Uuid};

const ID: ProtId = ProtId::SYM_ENCRYPT;

fn decrypt(key: &GroupKey, sender: Uuid, mut message: Message) -> Option<Message> {
    let Header::Encrypt(header) = message.headers.remove(ID)? else { return None };
    key.decrypt(&header, sender, &mut message, super::cipher::decode_on_trial).map(|()| message)
}

/// The first block is the example of FIPS 197, appendix C.1.
#[test]
fn default_cipher_is_aes_in_ecb_mode_with_padding() {
    let key = GroupKey::new(&Vec::from_iter(0..16), CipherMode::Ecb).unwrap();
    let mut message = Message::multicast(Body::bytes(Vec::from_iter((0..16).map(|n| n * 0x11))));
    key.encrypt(ID, Uuid::new(1, 1), &mut message).unwrap();
    let ciphertext = message.body.as_bytes().unwrap();
    assert_eq!(
        (format!("{:x}", ciphertext.slice(..16)).as_str(), ciphertext.len()),
        ("69c4e0d86a7b0430d8cdb78070b4c55a", 32)
    );
    assert_eq!(format!("{:x}", key.version), "1ac1ef01e96caf1be0d329331a4fc2a8");
}

#[test]
fn every_kind_of_payload_is_hidden_and_restored() {
    let (sender, secret) = (Uuid::new(1, 1), Bytes::from_static(b"confidential...."));
    let bodies = [
        Body::Empty,
        Body::Bytes(None),
        Body::bytes(Bytes::new()),
        Body::bytes(secret.clone()),
        Body::Nio { direct: true, bytes: Some(secret.clone()) },
        Body::Object(None),
        Body::Long(i64::from_be_bytes(*b"confiden")),
        Body::Composite(vec![Message {
            src: Some(sender.into()),
            ..Message::multicast(Body::bytes(secret.clone()))
        }]),
        Body::Fragment(secret.clone()),
    ];
    for (mode, size) in [(CipherMode::Ecb, 16), (CipherMode::Cbc, 24), (CipherMode::Cbc, 32)] {
        let key = GroupKey::new(&vec![7; size], mode).unwrap();
        for body in bodies.clone() {
            let original = Message {
                src: Some(sender.into()),
                ..Message::multicast(body).with_flags(Flags::OOB)
            };
            let mut message = original.clone();
            key.encrypt(ID, sender, &mut message).unwrap();
            assert!(!message.to_bytes().windows(8).any(|w| w == b"confiden"), "{original:?}");
            match original.body {
                Body::Bytes(_) => {
                    assert!(message.encoded_len() <= original.encoded_len() + OVERHEAD)
                }
                Body::Long(_) => assert_eq!(decrypt(&key, Uuid::new(2, 2), message.clone()), None),
                _ => {}
            }
            assert_eq!(decrypt(&key, sender, message), Some(original));
        }
    }
}

#[test]
fn message_that_names_the_previous_key_but_uses_the_next_is_detected() {
    let keys = [1, 2, 3].map(|n| GroupKey::new(&[n; 16], CipherMode::Ecb).unwrap());
    let (all, java) = (keys.clone().into(), Uuid::new(1, 1));
    // Returns whether the message is dropped, and whether it decrypts with the key that it names.
    let receive = |used: &GroupKey, n: u32| {
        let mut message = Message::multicast(Body::bytes(n.to_be_bytes().to_vec()));
        used.encrypt(ID, java, &mut message).unwrap();
        let Some(Header::Encrypt(mut header)) = message.headers.remove(ID) else { panic!() };
        header.key_version = Some(keys[0].version.clone());
        let is_dropped = may_use_next_key(&all, &header, java, &message);
        (
            is_dropped,
            keys[0].decrypt(&header, java, &mut message, super::cipher::decode_on_trial).is_some(),
        )
    };
    assert!((0..5_000).any(|n| receive(&keys[1], n).1), "padding does not detect a wrong key");
    assert!((0..5_000).all(|n| receive(&keys[1], n).0));
    assert!((0..5_000).filter(|n| receive(&keys[0], *n).0).count() < 50);
}

#[test]
fn message_for_a_java_member_does_not_decrypt_with_a_wrong_key() {
    let [key, next] = [1, 2].map(|n| GroupKey::new(&[n; 16], CipherMode::Cbc).unwrap());
    let sender = Uuid::new(1, 1);
    let java = Uuid::new(2, 2);
    for n in 0..5_000 {
        let original = Message {
            src: Some(sender.into()),
            dest: Some(java.into()),
            ..Message::multicast(Body::bytes(vec![7; 1 + n % 32])).with_flags(Flags::OOB)
        };
        assert!(needs_wrapping(&original, sender, &[java]));
        let mut message = original.clone();
        key.encrypt_whole(ID, sender, &mut message).unwrap();
        message.src = Some(sender.into());
        assert!(message.has(Flags::OOB));
        assert!(message.encoded_len() <= original.encoded_len() + OVERHEAD + WRAPPER_OVERHEAD);
        assert_eq!(decrypt(&next, sender, message.clone()), None);
        assert_eq!(decrypt(&key, sender, message), Some(original));
    }
}

#[test]
fn key_list_has_the_jgroups_layout_and_survives_mutation() {
    let entry = KeyEntry {
        member: Uuid::new(1, 2),
        public_key: Bytes::from_static(b"P"),
        encrypted_key: Bytes::new(),
    };
    let bytes = key_list::encode(std::slice::from_ref(&entry), b"view");
    let expected = "00000001 02 0000000000000002 0000000000000001 00000001 50 00000000 76696577";
    assert_eq!(format!("{bytes:x}"), expected.replace(' ', ""));
    assert_eq!(key_list::decode(bytes.clone()), Some((vec![entry], "view".into())));
    let mut rng = Rng::new(1);
    for _ in 0..20_000 {
        let mut mutated = bytes[..rng.between(1, bytes.len() as u64) as usize].to_vec();
        let at = rng.below(mutated.len() as u64) as usize;
        mutated[at] = rng.below(256) as u8;
        assert!(key_list::decode(mutated.into()).is_none_or(|(entries, _)| entries.len() <= 1));
    }
}
