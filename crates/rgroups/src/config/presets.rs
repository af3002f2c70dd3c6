//! The built-in stacks. Each is named after the JGroups file whose values it uses.

/// The `bind_addr` of JGroups' `udp.xml` and of the preset, if the user gives none.
pub(super) const DEFAULT_BIND_ADDR: &str =
    "match-interface:eth2,match-interface:eth0,site_local,loopback";

/// The name, XML text and description of each preset.
const PRESETS: [(&str, &str, &str); 6] = [
    ("udp.xml", include_str!("presets/udp.xml"), "UDP, with discovery by IP multicast"),
    ("tcp.xml", include_str!("presets/tcp.xml"), "TCP, with discovery from a list of hosts"),
    ("udp-new.xml", include_str!("presets/udp-new.xml"), "udp.xml with NAKACK4 and UNICAST4"),
    ("tcp-new.xml", include_str!("presets/tcp-new.xml"), "tcp.xml with NAKACK4 and UNICAST4"),
    (
        "udp-default.xml",
        include_str!("presets/udp-default.xml"),
        "the transport of udp.xml, for use with <include>",
    ),
    (
        "tcp-default.xml",
        include_str!("presets/tcp-default.xml"),
        "the transport of tcp.xml, for use with <include>",
    ),
];

/// Returns the names of all presets.
pub(super) fn names() -> Vec<&'static str> {
    PRESETS.iter().map(|(name, ..)| *name).collect()
}

/// Returns the name and description of each built-in stack.
///
/// [`Config::load`](crate::Config::load) accepts these names, with or without `.xml`, unless a file
/// of the same name exists.
#[must_use]
#[cfg(feature = "unstable")]
pub fn presets() -> Vec<(&'static str, &'static str)> {
    PRESETS.iter().map(|(name, _, purpose)| (*name, *purpose)).collect()
}

/// Looks up a preset by name, with or without `.xml`. Returns its full name and its text.
pub(super) fn text(name: &str) -> Option<(&'static str, &'static str)> {
    let wanted = |p: &&(&str, &str, &str)| p.0 == name || p.0.strip_suffix(".xml") == Some(name);
    PRESETS.iter().find(wanted).map(|(name, text, _)| (*name, *text))
}

#[cfg(test)]
mod tests {
    #[test]
    fn udp_preset_falls_back_to_the_default_bind_address() {
        let settings =
            crate::ConfigLoader::new().without_environment().load("udp").unwrap().explain();
        let setting = settings.iter().find(|setting| setting.attribute == "bind_addr");
        assert_eq!(setting.unwrap().value, super::DEFAULT_BIND_ADDR);
    }
}
