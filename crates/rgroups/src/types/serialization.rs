//! The serde representations of [`Address`] and [`View`].

use crate::{Address, View, ViewId};
use rgroups_core::Uuid;
use rgroups_core::types::extension::Extension;
use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// Serializes the address as a hyphenated UUID string.
impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{:?}", self.0))
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let address = u128::from_str_radix(&text.replace('-', ""), 16).ok().map(Address::from_bits);
        // Formatting the result again checks the length and the positions of the hyphens.
        address
            .filter(|a| format!("{:?}", a.0).eq_ignore_ascii_case(&text))
            .ok_or_else(|| Error::invalid_value(Unexpected::Str(&text), &"a hyphenated UUID"))
    }
}

/// The fields of a serialized view.
#[derive(Serialize, Deserialize)]
#[serde(rename = "View")]
struct Fields {
    id: ViewId,
    members: Vec<Address>,
    #[serde(default)]
    metadata: BTreeMap<Address, BTreeMap<String, String>>,
    #[serde(default)]
    subgroups: Vec<Subgroup>,
}

/// The fields of a view that was merged. The type is not recursive, which bounds the nesting.
#[derive(Serialize, Deserialize)]
struct Subgroup {
    id: ViewId,
    members: Vec<Address>,
}

/// Serializes the view as a struct with the fields `id`, `members`, `metadata` (a map from address
/// to key to value) and `subgroups` (each with `id` and `members`).
impl Serialize for View {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let subgroup = |v: &View| Subgroup { id: v.id(), members: v.members().to_vec() };
        let fields = Fields {
            id: self.id(),
            members: self.members().to_vec(),
            metadata: BTreeMap::clone(self.all_metadata()),
            subgroups: self.subgroups().iter().map(subgroup).collect(),
        };
        fields.serialize(serializer)
    }
}

/// Fails if the view or one of its subgroups is empty or lists a member twice.
impl<'de> Deserialize<'de> for View {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Fields { id, members, metadata, subgroups } = Fields::deserialize(deserializer)?;
        let subgroups: Result<_, D::Error> =
            subgroups.iter().map(|s| checked_view(s.id, &s.members)).collect();
        let view = rgroups_core::View { subgroups: subgroups?, ..checked_view(id, &members)? };
        Ok(View::from_core(&view.with_extensions(|m| {
            Extension::of(metadata.get(&Address(m))?.iter().map(|(k, v)| (k.as_str(), v.as_str())))
        })))
    }
}

fn checked_view<E: Error>(id: ViewId, members: &[Address]) -> Result<rgroups_core::View, E> {
    let members: Vec<Uuid> = members.iter().map(|m| m.0).collect();
    if members.is_empty() {
        return Err(E::invalid_length(0, &"a view with at least one member"));
    }
    if members.iter().collect::<BTreeSet<_>>().len() < members.len() {
        return Err(E::custom(format_args!("view {id} lists a member twice")));
    }
    Ok(rgroups_core::View::new(id.id, id.creator.0, members))
}
