//! JGroups attributes that rgroups does not implement, with the reason for each.

/// How the loader treats an unimplemented attribute that a file sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    /// The attribute controls a mechanism that rgroups does not have. It is ignored with a note.
    NotApplicable,
    /// The feature is not implemented yet. The attribute is ignored with a warning, unless it has
    /// the given value, which matches the behaviour of rgroups.
    Unimplemented(&'static str),
    /// Like `Unimplemented`, but ignoring the attribute would be incorrect, so any other value is
    /// an error.
    Rejected(&'static str),
    /// JGroups has removed the attribute. It is ignored with a warning.
    Obsolete,
}

/// One attribute, or all attributes of a component (`thread_pool.*`).
#[derive(Clone, Copy, Debug)]
pub(super) struct IgnoredAttribute {
    /// The protocols that have the attribute. An empty list means all protocols.
    pub(super) protocols: &'static [&'static str],
    pub(super) name: &'static str,
    pub(super) handling: Handling,
    /// The reason, which follows a colon in the diagnostic.
    pub(super) why: &'static str,
}

use Handling::{NotApplicable, Obsolete, Rejected, Unimplemented};

const fn ignored(
    protocols: &'static [&'static str],
    name: &'static str,
    handling: Handling,
    why: &'static str,
) -> IgnoredAttribute {
    IgnoredAttribute { protocols, name, handling, why }
}

/// Matches every protocol. This and the following lists are values for `protocols`.
const ALL: &[&str] = &[];
/// The transports (`TP` is their base class in JGroups).
const TP: &[&str] = &["UDP", "TCP", "SHARED_LOOPBACK"];
const TCP: &[&str] = &["TCP"];
const UDP: &[&str] = &["UDP"];
const SOCKETS: &[&str] = &["UDP", "TCP", "FD_SOCK2"];
const PINGS: &[&str] = &[
    "PING",
    "MPING",
    "TCPPING",
    "SHARED_LOOPBACK_PING",
    "FILE_PING",
    "DNS_PING",
    "JDBC_PING2",
    "KUBE_PING",
    "S3_PING",
];
/// The discovery protocols that write to a shared store.
const STORES: &[&str] = &["FILE_PING", "JDBC_PING2", "S3_PING"];
const JDBC: &[&str] = &["JDBC_PING2"];
const KUBE: &[&str] = &["KUBE_PING"];
const LOCAL: &[&str] = &["SHARED_LOOPBACK_PING"];
const FD_SOCK: &[&str] = &["FD_SOCK"];
const MPING: &[&str] = &["MPING"];
const RELIABLE: &[&str] = &["NAKACK2", "NAKACK4", "UNICAST3", "UNICAST4"];
const NAKACKS: &[&str] = &["NAKACK2", "NAKACK4"];
const UNICASTS: &[&str] = &["UNICAST3", "UNICAST4"];
const ENCRYPTS: &[&str] = &["SYM_ENCRYPT", "ASYM_ENCRYPT"];
const SYM: &[&str] = &["SYM_ENCRYPT"];
const AUTH: &[&str] = &["AUTH"];
const GMS: &[&str] = &["GMS"];
const STATES: &[&str] = &["STATE", "STATE_SOCK"];

/// This and the following texts are reasons that several table entries share.
const ONE_THREAD: &str = "rgroups runs each member on one thread, without thread pools";
const NO_PROVIDERS: &str = "rgroups has no Java security providers";
const KEY_FROM_KEYSTORE: &str = "the only key is that of the keystore";
const REMOVED_IN_5_4: &str = "JGroups 5.4 removed it";
const NO_FLUSH: &str = "it applies only to FLUSH, which JGroups 5.4 removed";
const NO_KERBEROS: &str = "Kerberos is not supported";
const NO_BUNDLER: &str = "rgroups bundles messages without a bundler queue or thread";
const REWRITES: &str = "a member restores its missing or outdated entries at every discovery";
const READS_ONCE: &str = "a member writes its entry before it reads the store, and reads it once";
const NO_DATA_SOURCES: &str = "rgroups has no Java data sources; set connection_url";
const LOGS: &str = "logging is controlled by RGROUPS_LOG or --log";
const WINDOWS: &str = "retransmission windows are resized automatically";
const NO_CACHE_WAIT: &str = "monitoring does not wait for the coordinator's cache";
const CACHE_FOLLOWS_VIEW: &str = "the cache holds the members of the view";
pub(super) const NO_FORK_PROTOCOLS: &str =
    "fork channels work without a declaration, but rgroups runs no protocols in fork stacks";
const BATCHES: &str = "a batch holds all messages that were received together";

/// All ignored attributes. The first matching entry applies.
pub(super) const TABLE: &[IgnoredAttribute] = &[
    ignored(ALL, "stats", NotApplicable, "statistics are always collected"),
    ignored(ALL, "ergonomics", NotApplicable, "rgroups does not tune attributes automatically"),
    ignored(ALL, "level", NotApplicable, LOGS),
    ignored(ALL, "preview_warning", NotApplicable, "rgroups has no preview protocols"),
    ignored(ALL, "after_creation_hook", Rejected(""), "rgroups cannot load Java classes"),
    ignored(ALL, "policies", Rejected(""), "rgroups cannot load Java classes"),
    ignored(ALL, "up_thread", Obsolete, "JGroups 2.6 removed per-protocol threads"),
    ignored(ALL, "down_thread", Obsolete, "JGroups 2.6 removed per-protocol threads"),
    // Transports.
    ignored(TP, "thread_pool.*", NotApplicable, ONE_THREAD),
    ignored(TP, "async_executor.*", NotApplicable, ONE_THREAD),
    ignored(TP, "use_virtual_threads", NotApplicable, ONE_THREAD),
    ignored(TP, "use_vthreads", NotApplicable, ONE_THREAD),
    ignored(TP, "thread_naming_pattern", NotApplicable, ONE_THREAD),
    ignored(TP, "message_processing_policy", NotApplicable, ONE_THREAD),
    ignored(TP, "msg_processing_policy.*", NotApplicable, ONE_THREAD),
    ignored(
        TP,
        "time_service_interval",
        NotApplicable,
        "the clock is read once per batch of input",
    ),
    ignored(TP, "bundler_type", NotApplicable, NO_BUNDLER),
    ignored(TP, "bundler.*", NotApplicable, NO_BUNDLER),
    ignored(TP, "diag.ttl", NotApplicable, "members only reply; the probe client sets the TTL"),
    ignored(TP, "msg_stats.*", NotApplicable, "statistics are always collected"),
    ignored(TP, "rtt.*", NotApplicable, "the transport does not measure round-trip times"),
    ignored(
        TP,
        "logical_addr_cache_max_size",
        NotApplicable,
        "addresses of view members never expire",
    ),
    ignored(
        TP,
        "logical_addr_cache_expiration",
        NotApplicable,
        "addresses of view members never expire",
    ),
    ignored(
        TP,
        "logical_addr_cache_reaper_interval",
        NotApplicable,
        "addresses of view members never expire",
    ),
    ignored(TP, "logical_addr_cache.*", NotApplicable, "addresses of view members never expire"),
    ignored(
        TP,
        "who_has_cache_timeout",
        NotApplicable,
        "unknown addresses are requested every 2 s",
    ),
    ignored(TP, "log_discard_msgs", NotApplicable, LOGS),
    ignored(TP, "log_discard_msgs_version", NotApplicable, LOGS),
    ignored(TP, "suppress_time_different_version_warnings", NotApplicable, LOGS),
    ignored(TP, "suppress_time_different_cluster_warnings", NotApplicable, LOGS),
    ignored(TP, "suppress_time_out_of_buffer_space", NotApplicable, LOGS),
    ignored(
        TP,
        "receive_on_all_interfaces",
        Unimplemented("false"),
        "multicasts are received only on the bound interface",
    ),
    ignored(
        TP,
        "receive_interfaces",
        Unimplemented(""),
        "multicasts are received only on the bound interface",
    ),
    ignored(TP, "loopback_copy", Obsolete, REMOVED_IN_5_4),
    ignored(TP, "loopback_separate_thread", Obsolete, REMOVED_IN_5_4),
    ignored(TP, "msg_factory_class", Rejected(""), "rgroups cannot load Java classes"),
    ignored(TP, "local_transport_class", Rejected(""), "rgroups cannot load Java classes"),
    ignored(TP, "local_transport.*", Rejected(""), "rgroups cannot load Java classes"),
    ignored(UDP, "tos", Unimplemented("0"), "the type-of-service field is not set"),
    ignored(UDP, "disable_loopback", NotApplicable, "a member delivers its own multicasts locally"),
    ignored(
        UDP,
        "mcast_send_buf_size",
        NotApplicable,
        "one socket sends both unicasts and multicasts; set ucast_send_buf_size",
    ),
    ignored(UDP, "ucast_receiver_threads", NotApplicable, ONE_THREAD),
    ignored(UDP, "mcast_receiver_threads", NotApplicable, ONE_THREAD),
    ignored(UDP, "unicast_receiver_threads", NotApplicable, ONE_THREAD),
    ignored(UDP, "multicast_receiver_threads", NotApplicable, ONE_THREAD),
    ignored(
        TCP,
        "buffered_input_stream_size",
        NotApplicable,
        "sockets are read directly, without buffered streams",
    ),
    ignored(
        TCP,
        "buffered_output_stream_size",
        NotApplicable,
        "sockets are written directly, without buffered streams",
    ),
    ignored(
        TCP,
        "reaper_interval",
        NotApplicable,
        "idle connections are closed as soon as conn_expire_time elapses",
    ),
    ignored(TCP, "use_lock_to_send", NotApplicable, ONE_THREAD),
    ignored(TCP, "non_blocking_sends", NotApplicable, "sends are always non-blocking"),
    ignored(TCP, "max_send_buffers", NotApplicable, "the send queue is limited in bytes"),
    ignored(TCP, "copy_on_partial_write", NotApplicable, "sends are always non-blocking"),
    ignored(TCP, "reader_idle_time", NotApplicable, ONE_THREAD),
    ignored(TP, "use_direct_memory", NotApplicable, "direct memory is specific to the JVM"),
    ignored(TCP, "log_accept_error", NotApplicable, LOGS),
    ignored(TCP, "log_details", NotApplicable, LOGS),
    ignored(TCP, "use_acks", NotApplicable, "JGroups 5.4.4 and later do not use it"),
    ignored(
        TCP,
        "defer_client_bind_addr",
        Unimplemented("false"),
        "outgoing connections use an ephemeral port",
    ),
    ignored(TCP, "client_bind_addr", Unimplemented(""), "outgoing connections use bind_addr"),
    ignored(
        SOCKETS,
        "client_bind_port",
        Unimplemented("0"),
        "outgoing connections use an ephemeral port",
    ),
    ignored(SOCKETS, "linger", Unimplemented("-1"), "sockets are closed without lingering"),
    ignored(TCP, "tls.provider", NotApplicable, NO_PROVIDERS),
    ignored(TCP, "tls.sni_matchers", Rejected(""), "rgroups cannot load Java classes"),
    ignored(ENCRYPTS, "provider", NotApplicable, NO_PROVIDERS),
    ignored(ENCRYPTS, "cipher_pool_size", NotApplicable, ONE_THREAD),
    ignored(ENCRYPTS, "asym_algorithm", Rejected("RSA"), "keys are exchanged with RSA"),
    ignored(SYM, "asym_keylength", NotApplicable, KEY_FROM_KEYSTORE),
    ignored(SYM, "sym_keylength", NotApplicable, KEY_FROM_KEYSTORE),
    ignored(SYM, "key_map_max_size", NotApplicable, KEY_FROM_KEYSTORE),
    ignored(
        &["ASYM_ENCRYPT"],
        "use_external_key_exchange",
        Rejected("false"),
        "rgroups has no external key exchange",
    ),
    ignored(AUTH, "auth_token.cipher_type", Rejected("RSA"), "X509Token uses RSA"),
    ignored(AUTH, "auth_token.client_principal_name", Rejected(""), NO_KERBEROS),
    ignored(AUTH, "auth_token.service_principal_name", Rejected(""), NO_KERBEROS),
    ignored(AUTH, "auth_token.client_password", NotApplicable, NO_KERBEROS),
    ignored(
        &["NAKACK4"],
        "discard_delivered_msgs",
        NotApplicable,
        "messages are kept until all members have acknowledged them",
    ),
    ignored(
        TCP,
        "max_send_queue",
        NotApplicable,
        "the send queue is limited in bytes, not messages; set send_queue_bytes",
    ),
    // Discovery.
    ignored(LOCAL, "break_on_coord_rsp", NotApplicable, "in-process discovery is immediate"),
    ignored(LOCAL, "return_entire_cache", NotApplicable, "in-process discovery is immediate"),
    ignored(
        LOCAL,
        "max_members_in_discovery_request",
        NotApplicable,
        "in-process discovery is immediate",
    ),
    ignored(LOCAL, "max_rank_to_reply", NotApplicable, "in-process discovery is immediate"),
    ignored(
        &["TCPPING"],
        "max_dynamic_hosts",
        NotApplicable,
        "unlisted addresses are contacted only to reach lost members",
    ),
    ignored(PINGS, "async_discovery", NotApplicable, "discovery never blocks"),
    ignored(PINGS, "async_discovery_use_separate_thread_per_request", NotApplicable, ONE_THREAD),
    ignored(
        PINGS,
        "discovery_rsp_expiry_time",
        NotApplicable,
        "discovery responses are kept until the join attempt ends",
    ),
    ignored(
        PINGS,
        "stagger_timeout",
        Unimplemented("0"),
        "discovery responses are sent immediately",
    ),
    ignored(
        PINGS,
        "num_discovery_runs",
        Unimplemented("1"),
        "discovery requests are repeated during join_wait",
    ),
    ignored(PINGS, "use_disk_cache", Unimplemented("false"), "addresses are not cached on disk"),
    ignored(
        PINGS,
        "send_cache_on_join",
        Unimplemented("true"),
        "a joining member receives only the addresses it requests",
    ),
    ignored(MPING, "bind_interface", Unimplemented(""), "the interface of bind_addr is used"),
    ignored(
        MPING,
        "receive_on_all_interfaces",
        Unimplemented("false"),
        "MPING uses a single interface",
    ),
    ignored(MPING, "receive_interfaces", Unimplemented(""), "MPING uses a single interface"),
    ignored(
        MPING,
        "send_on_all_interfaces",
        Unimplemented("false"),
        "MPING uses a single interface",
    ),
    ignored(MPING, "send_interfaces", Unimplemented(""), "MPING uses a single interface"),
    ignored(STORES, "info_writer_max_writes_after_view", NotApplicable, REWRITES),
    ignored(STORES, "info_writer_sleep_time", NotApplicable, REWRITES),
    ignored(STORES, "write_data_on_find", NotApplicable, REWRITES),
    ignored(
        STORES,
        "update_store_on_view_change",
        Unimplemented("true"),
        "the coordinator updates the store at every view change",
    ),
    ignored(
        STORES,
        "register_shutdown_hook",
        NotApplicable,
        "a member removes its entry when it leaves",
    ),
    ignored(STORES, "num_read_loops", NotApplicable, READS_ONCE),
    ignored(STORES, "read_sleep", NotApplicable, READS_ONCE),
    ignored(
        &["JDBC_PING2", "S3_PING"],
        "location",
        NotApplicable,
        "only FILE_PING uses a directory",
    ),
    ignored(JDBC, "connection_driver", NotApplicable, "connection_url selects the driver"),
    ignored(JDBC, "clear_sql", NotApplicable, "rows are deleted one by one, as in JGroups"),
    ignored(JDBC, "datasource_jndi_name", Rejected(""), NO_DATA_SOURCES),
    ignored(JDBC, "datasource_injecter_class", Rejected(""), NO_DATA_SOURCES),
    ignored(&["DNS_PING"], "dns_context_factory", NotApplicable, "rgroups has its own DNS client"),
    ignored(KUBE, "clientKeyAlgo", NotApplicable, "the key file states its algorithm"),
    ignored(KUBE, "clientKeyPassword", Rejected(""), "the key must be an unencrypted PEM file"),
    ignored(KUBE, "dump_requests", Unimplemented("false"), LOGS),
    ignored(
        &["S3_PING"],
        "check_if_bucket_exists",
        Unimplemented("false"),
        "rgroups does not create the bucket",
    ),
    // Failure detection.
    ignored(FD_SOCK, "bind_addr", NotApplicable, "FD_SOCK binds to the transport's address"),
    ignored(
        FD_SOCK,
        "client_bind_port",
        Unimplemented("0"),
        "outgoing connections use an ephemeral port",
    ),
    ignored(FD_SOCK, "keep_alive", Unimplemented("true"), "keepalive is always enabled"),
    ignored(FD_SOCK, "get_cache_timeout", NotApplicable, NO_CACHE_WAIT),
    ignored(FD_SOCK, "num_tries", NotApplicable, NO_CACHE_WAIT),
    ignored(FD_SOCK, "cache_max_elements", NotApplicable, CACHE_FOLLOWS_VIEW),
    ignored(FD_SOCK, "cache_max_age", NotApplicable, CACHE_FOLLOWS_VIEW),
    ignored(
        &["FD_ALL"],
        "use_time_service",
        NotApplicable,
        "the clock is read once per batch of input",
    ),
    ignored(&["FD_SOCK2"], "bind_addr", NotApplicable, "FD_SOCK2 binds to the transport's address"),
    ignored(
        &["FD_SOCK2"],
        "external_addr",
        Unimplemented(""),
        "the transport's address is advertised",
    ),
    ignored(&["FD_SOCK2"], "external_port", Unimplemented("0"), "the listening port is advertised"),
    ignored(
        &["FD_ALL3"],
        "has_suspected_mbrs",
        NotApplicable,
        "it is a status value, not a setting",
    ),
    ignored(
        &["VERIFY_SUSPECT"],
        "use_icmp",
        Unimplemented("false"),
        "suspects are verified with messages",
    ),
    ignored(&["VERIFY_SUSPECT"], "bind_addr", NotApplicable, "VERIFY_SUSPECT opens no socket"),
    ignored(
        &["VERIFY_SUSPECT", "VERIFY_SUSPECT2"],
        "use_mcast_rsps",
        Unimplemented("false"),
        "responses are always unicast",
    ),
    // Retransmission.
    ignored(RELIABLE, "xmit_table_num_rows", NotApplicable, WINDOWS),
    ignored(RELIABLE, "xmit_table_msgs_per_row", NotApplicable, WINDOWS),
    ignored(RELIABLE, "xmit_table_resize_factor", NotApplicable, WINDOWS),
    ignored(RELIABLE, "xmit_table_max_compaction_time", NotApplicable, WINDOWS),
    ignored(RELIABLE, "max_batch_size", NotApplicable, BATCHES),
    ignored(RELIABLE, "reuse_message_batches", NotApplicable, BATCHES),
    ignored(RELIABLE, "log_discard_msgs", NotApplicable, LOGS),
    ignored(RELIABLE, "log_not_found_msgs", NotApplicable, LOGS),
    ignored(RELIABLE, "send_atomically", NotApplicable, ONE_THREAD),
    ignored(
        NAKACKS,
        "use_mcast_xmit_req",
        Unimplemented("false"),
        "retransmission requests are always unicast",
    ),
    ignored(
        NAKACKS,
        "xmit_from_random_member",
        Unimplemented("false"),
        "retransmission is requested from other members only after the sender has left",
    ),
    ignored(NAKACKS, "max_rebroadcast_timeout", Obsolete, NO_FLUSH),
    ignored(NAKACKS, "suppress_time_non_member_warnings", NotApplicable, LOGS),
    ignored(
        NAKACKS,
        "resend_last_seqno_max_times",
        NotApplicable,
        "the last seqno is announced until the receivers have seen it",
    ),
    ignored(UNICASTS, "xmits_enabled", Unimplemented("true"), "retransmission is always enabled"),
    ignored(UNICASTS, "loopback", NotApplicable, "a member delivers unicasts to itself locally"),
    // Membership.
    ignored(
        GMS,
        "print_local_addr",
        NotApplicable,
        "joining members are logged as part of the view",
    ),
    ignored(
        GMS,
        "print_physical_addrs",
        NotApplicable,
        "joining members are logged as part of the view",
    ),
    ignored(GMS, "use_flush_if_present", Obsolete, NO_FLUSH),
    ignored(GMS, "print_view_details", NotApplicable, LOGS),
    ignored(GMS, "log_collect_msgs", NotApplicable, LOGS),
    ignored(GMS, "log_view_warnings", NotApplicable, LOGS),
    ignored(GMS, "num_prev_mbrs", NotApplicable, "no history of former members is kept"),
    ignored(GMS, "num_prev_views", NotApplicable, "the history of views has a fixed size"),
    ignored(
        GMS,
        "max_leave_attempts",
        NotApplicable,
        "the leave request is retried until leave_timeout",
    ),
    ignored(GMS, "membership_change_policy", Rejected(""), "rgroups cannot load Java classes"),
    // Other protocols.
    ignored(&["COMPRESS"], "pool_size", NotApplicable, ONE_THREAD),
    ignored(&["FORK"], "config", Unimplemented(""), NO_FORK_PROTOCOLS),
    ignored(
        &["RSVP"],
        "throw_exception_on_timeout",
        NotApplicable,
        "the result of a send lists the members that did not acknowledge it",
    ),
    ignored(&["DISCARD"], "gui", Unimplemented("false"), "rgroups has no GUI"),
    ignored(
        &["DISCARD"],
        "drop_down_unicasts",
        Unimplemented("0"),
        "DISCARD only drops messages at random",
    ),
    ignored(
        &["DISCARD"],
        "drop_down_multicasts",
        Unimplemented("0"),
        "DISCARD only drops messages at random",
    ),
    ignored(&["DELAY"], "in_delay_nanos", Unimplemented("0"), "delays have millisecond resolution"),
    ignored(
        &["DELAY"],
        "out_delay_nanos",
        Unimplemented("0"),
        "delays have millisecond resolution",
    ),
    ignored(&["DELAY"], "constant_delay", NotApplicable, "set spread instead"),
    ignored(
        &["BARRIER"],
        "max_close_time",
        NotApplicable,
        "the barrier is closed only while a state snapshot is taken",
    ),
    ignored(&["BARRIER"], "flush_timeout", NotApplicable, ONE_THREAD),
    ignored(
        STATES,
        "pool_thread_keep_alive",
        NotApplicable,
        "rgroups has no thread pool; see max_pool",
    ),
    ignored(
        &["STATE_SOCK"],
        "bind_interface",
        Unimplemented(""),
        "set bind_addr to the interface name instead",
    ),
];

/// Attributes with a different name in rgroups, as (JGroups name, rgroups name).
const RENAMED: [(&str, &str); 2] =
    [("bundler.max_size", "max_size"), ("excludeItself", "excludes_self")];

/// Maps a JGroups attribute name to the rgroups name.
pub(super) fn renamed(attribute: &str) -> &str {
    RENAMED
        .iter()
        .find(|(jgroups, _)| *jgroups == attribute)
        .map_or(attribute, |(_, rgroups)| rgroups)
}

/// Maps an rgroups attribute name to the JGroups name.
#[cfg(feature = "unstable")]
pub(super) fn jgroups_name(attribute: &str) -> &str {
    RENAMED
        .iter()
        .find(|(_, rgroups)| *rgroups == attribute)
        .map_or(attribute, |(jgroups, _)| jgroups)
}

/// Returns the table entry for an attribute that the protocol does not implement.
pub(super) fn find(protocol: &str, attribute: &str) -> Option<&'static IgnoredAttribute> {
    TABLE.iter().find(|i| {
        let applies = i.protocols.is_empty() || i.protocols.contains(&protocol);
        applies
            && match i.name.strip_suffix('*') {
                Some(component) => attribute.starts_with(component),
                None => i.name == attribute,
            }
    })
}

/// Returns the names of a protocol's ignored attributes, except component wildcards.
pub(super) fn names(protocol: &str) -> impl Iterator<Item = &'static str> + '_ {
    let applies =
        move |i: &&IgnoredAttribute| i.protocols.is_empty() || i.protocols.contains(&protocol);
    TABLE.iter().filter(applies).map(|i| i.name).filter(|n| !n.ends_with('*'))
}
