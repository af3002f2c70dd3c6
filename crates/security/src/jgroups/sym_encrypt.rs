//! SYM_ENCRYPT: encrypts payloads with a key that every member reads from a keystore.

use super::cipher::{self, CipherMode, GroupKey};
use super::membership;
use crate::keystore::{self, Keystore};
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::types::secret::{CredentialPath, Secret};
use rgroups_core::wire::ProtId;
use rgroups_core::{
    Batch, Cx, Flow, Group, Message, Protocol, Query, Rejection, Replied, SendRefusal, Spec,
    attributes,
};

const NAME: &str = "SYM_ENCRYPT";
const ID: ProtId = ProtId::SYM_ENCRYPT;

attributes! {
    /// Encrypts payloads with a shared key from a keystore (JGroups `SYM_ENCRYPT`).
    pub struct SymEncryptConfig for "SYM_ENCRYPT" {
        /// The PKCS#12 file with the AES key. Required.
        keystore_name: Option<CredentialPath> = None,
        /// The format of the keystore, for JGroups, which needs PKCS12 here. rgroups detects it from the
        /// content. Default none.
        keystore_type: Option<String> = None,
        /// The password of the keystore. Default "changeit", as in JGroups.
        store_password: Option<Secret> = None,
        /// The password of the key, which must equal that of a PKCS#12 keystore. Default none.
        key_password: Option<Secret> = None,
        /// The alias of the key. Default "mykey".
        alias: String = String::from("mykey"),
        /// The cipher. Default AES, which is ECB mode, as in JGroups.
        sym_algorithm: CipherMode = CipherMode::Ecb,
        /// The length of the initialization vector, in bytes: 16 for CBC mode. Default 0.
        sym_iv_length: u32 = 0,
    }
}

impl ProtocolFactory for SymEncryptConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(SymEncrypt { key: None })
    }

    fn open(&self) -> Result<Box<dyn Protocol>, String> {
        let path = keystore::resolve(self.keystore_name.as_deref().unwrap_or_default());
        let password = self.store_password.as_ref().map_or("changeit", Secret::reveal);
        let key = Keystore::read(&path, password, None).and_then(|store| {
            let key = GroupKey::new(store.secret(&self.alias)?, self.sym_algorithm);
            key.ok_or_else(|| format!("the key {:?} in {path:?} is not an AES key", self.alias))
        });
        Ok(Box::new(SymEncrypt {
            key: Some(key.map_err(|e| format!("{NAME}.keystore_name: {e}"))?),
        }))
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        cipher::check(NAME, self.sym_algorithm, self.sym_iv_length, problems);
        if self.keystore_name.is_none() {
            problems.push(PlanProblem::error(
                &[(NAME, "keystore_name")],
                format!("{NAME}.keystore_name is not set"),
            ));
        }
        let store_password = self.store_password.as_ref().map_or("changeit", Secret::reveal);
        if self.key_password.as_ref().is_some_and(|password| password.reveal() != store_password) {
            let what =
                format!("{NAME}.key_password must equal store_password in a PKCS#12 keystore");
            problems.push(PlanProblem::error(&[(NAME, "key_password")], what));
        }
    }
}

#[derive(Debug)]
struct SymEncrypt {
    /// `None` in a layer that was built only for validation. It passes no message.
    key: Option<GroupKey>,
}

impl Protocol for SymEncrypt {
    fn spec(&self) -> Spec {
        cipher::spec(NAME, ID)
    }

    fn down(&mut self, message: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let Some(key) = &self.key else {
            cx.discard(message, SendRefusal::Closed);
            return Flow::Stop;
        };
        key.encrypt_down(ID, message, cx)
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let sender = batch.src;
        cipher::deliver(batch, cx, |message, cx| {
            let (Some(key), Some(header)) = (&self.key, cipher::take_header(ID, message)) else {
                cipher::reject_plain_text(NAME, sender, message, cx);
                return false;
            };
            if header.key_version.as_ref() != Some(&key.version) {
                cx.reject_peer(
                    Rejection::WrongKey,
                    sender,
                    "the peer uses another key for SYM_ENCRYPT",
                );
                // The joiner cannot read the response, but learns from it that the keys differ.
                let mut response = membership::join_rejection(sender, "the keys differ");
                if membership::is_join_request(message)
                    && key.encrypt(ID, cx.local(), &mut response).is_some()
                {
                    cx.send_down(response);
                }
                return false;
            }
            let decrypted =
                key.decrypt(&header, sender, message, |bytes| cx.decode_nested(bytes).ok());
            decrypted.ok_or_else(|| cipher::reject_invalid(NAME, sender, cx)).is_ok()
        });
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::WrappingOverhead(reply) => reply.send(cipher::OVERHEAD),
            _ => None,
        }
    }
}
