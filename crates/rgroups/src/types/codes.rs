//! Error and warning codes, with their meanings and JGroups equivalents.
//!
//! The meaning of a code never changes, and a retired code is never reused.

use rgroups_core::Rejection;

/// An entry in the table of codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Code {
    /// The code, such as `RG0301`.
    pub code: &'static str,
    /// The JGroups message code with the same meaning, if there is one.
    pub jgrp: Option<&'static str>,
    /// A description of the condition.
    pub meaning: &'static str,
    /// A suggested fix, or a statement that no action is needed.
    pub remedy: &'static str,
}

/// Looks up a code such as `RG0301`.
#[must_use]
pub fn find(code: &str) -> Option<&'static Code> {
    ALL.iter().find(|c| c.code == code)
}

/// Returns the remedy of `code`, which is the default hint of its errors.
pub(crate) fn remedy(code: &str) -> Option<String> {
    find(code).map(|code| code.remedy.to_owned())
}

/// Returns the code under which rejected traffic is logged.
pub(crate) fn of_rejection(why: Rejection) -> &'static str {
    match why {
        Rejection::PlainText => "RG0510",
        Rejection::Encrypted => "RG0511",
        Rejection::WrongKey | Rejection::GroupKeyMissing => "RG0512",
        Rejection::Handshake => "RG0514",
        Rejection::Unauthorized => "RG0515",
        Rejection::NonMemberLimit => "RG0516",
        Rejection::Throttled => "RG0533",
        Rejection::UnconfirmedSource => "RG0534",
        Rejection::SizeLimit => "RG0445",
        _ => "RG0513",
    }
}

const fn code(
    code: &'static str,
    jgrp: Option<&'static str>,
    meaning: &'static str,
    remedy: &'static str,
) -> Code {
    Code { code, jgrp, meaning, remedy }
}

/// All codes, in ascending order.
///
/// | prefix | area |
/// |---|---|
/// | `RG01` | configuration |
/// | `RG02` | host |
/// | `RG03` | joining and leaving |
/// | `RG04` | sending and receiving |
/// | `RG05` | security |
/// | `RG06` | state transfer |
/// | `RG08` | RPC |
/// | `RG09` | locks, counters, elections and quorums |
/// | `RG10` | maps |
pub const ALL: &[Code] = &[
    code(
        "RG0100",
        None,
        "the configuration names an unknown protocol",
        "check the spelling; the message suggests the most similar name",
    ),
    code(
        "RG0101",
        Some("JGRP000001"),
        "a protocol has no such attribute",
        "check the spelling; `rgroups config explain PROTOCOL` lists all attributes",
    ),
    code(
        "RG0102",
        None,
        "an attribute has an invalid value",
        "use a value of the form that the message describes",
    ),
    code("RG0103", None, "the cluster name is empty or too long", "use a name of 1 to 32767 bytes"),
    code(
        "RG0104",
        None,
        "protocols of the stack are missing, conflicting or out of order",
        "add, remove or reorder protocols as the message describes",
    ),
    code(
        "RG0105",
        None,
        "rgroups does not implement a configured JGroups protocol",
        "use the alternative that the message suggests",
    ),
    code("RG0106", None, "malformed configuration file", "fix the syntax at the reported location"),
    code(
        "RG0107",
        None,
        "a ${...} placeholder has no closing brace, or names an undefined property",
        "close the brace, give a default with ${name:default}, or define the property with -D",
    ),
    code(
        "RG0108",
        None,
        "failed to read a configuration file",
        "check the path and the permissions; the message gives the cause",
    ),
    code(
        "RG0109",
        None,
        "two attributes have conflicting values",
        "change one of the two reported values",
    ),
    code(
        "RG0110",
        None,
        "JGroups' rules give an XML value an unusual meaning, such as 1000 bytes for 1KiB",
        "rewrite the value as the message suggests",
    ),
    code(
        "RG0111",
        None,
        "rgroups does not use a configured JGroups attribute",
        "no action needed: the attribute is ignored",
    ),
    code(
        "RG0112",
        None,
        "a JGroups protocol was replaced with an equivalent, or omitted",
        "no action needed: the message names the replacement, or the reason for the omission",
    ),
    code("RG0113", None, "the configuration sets an obsolete attribute", "remove the attribute"),
    code(
        "RG0114",
        None,
        "an attribute value has no effect or is unsupported",
        "change or remove the attribute; the message gives the reason",
    ),
    code(
        "RG0115",
        None,
        "a configuration element is not allowed inside its parent",
        "move or remove the reported element",
    ),
    code(
        "RG0201",
        None,
        "failed to open a socket on the configured local address or port",
        "run `rgroups doctor`; set bind_addr, bind_port or port_range",
    ),
    code(
        "RG0202",
        None,
        "a thread, I/O poller or random seed was unavailable at startup",
        "check the resource limits of the process",
    ),
    code(
        "RG0203",
        None,
        "the diagnostics listener failed to start; the member runs without it",
        "change diag.port or diag.bind_interfaces",
    ),
    code(
        "RG0210",
        None,
        "a socket operation keeps failing for a cause on this host",
        "check that the host still has the bound address and a route, and check the firewall and \
         the limit on file descriptors; restart the member if its address has changed",
    ),
    code(
        "RG0211",
        None,
        "the path to a member drops datagrams that fit the local MTU, so smaller ones are sent",
        "check the MTU of the tunnels and switches on that path; `rgroups doctor` shows the size",
    ),
    code(
        "RG0212",
        None,
        "IP multicast does not reach a member, so it gets unicast copies; new members may not \
         find the group",
        "check the firewall, and that a network with IGMP or MLD snooping has a querier",
    ),
    code(
        "RG0213",
        None,
        "a live member's FD_SOCK2 port refuses connections, so only heartbeats can detect its \
         crash",
        "open that port (the transport's port plus 100) in the firewall, or remove FD_SOCK2",
    ),
    code(
        "RG0214",
        None,
        "two members reach the others but not each other, so one is removed",
        "check the firewall and routes between the two hosts, in both directions",
    ),
    code(
        "RG0218",
        None,
        "TCP connections between two members stall on large packets, so one member is removed",
        "check the MTU of the path, or set `net.ipv4.tcp_mtu_probing=1`",
    ),
    code(
        "RG0219",
        None,
        "the bind address is gone, or discovery has shown that another one is right, so the member \
         is not live",
        "restart the member; to prevent a wrong choice, set `RGROUPS_BIND_ADDR`",
    ),
    code(
        "RG0220",
        None,
        "the host refuses connections to the member's own port, and probably to all other members",
        "check that the proxy of the service mesh runs, and that the firewall accepts local \
         connections",
    ),
    code(
        "RG0221",
        None,
        "this member is excluded because it cannot reach another one, and stays out until it can",
        "check the firewall, routes and MTU between the two hosts, in both directions",
    ),
    code("RG0301", None, "failed to join the cluster", "run `rgroups doctor --cluster NAME`"),
    code(
        "RG0302",
        None,
        "this member found no others, and started a new cluster",
        "if other members should exist, run `rgroups doctor`",
    ),
    code(
        "RG0303",
        None,
        "the coordinator did not confirm this member's leave",
        "no action needed: the other members will detect that it is gone and remove it",
    ),
    code(
        "RG0308",
        None,
        "a member appears to have failed and is being removed",
        "if the member is alive, fix its host or network, or raise the failure detection \
         timeouts",
    ),
    code(
        "RG0309",
        None,
        "this member left before another confirmed its last messages, so they may be lost",
        "the named member is slow or has failed; to wait longer, call `send_and_wait` before \
         closing",
    ),
    code(
        "RG0310",
        None,
        "a host name did not resolve, or the discovery backend returned an error",
        "check the host name, or the discovery backend's location and permissions; the lookup is \
         retried",
    ),
    code(
        "RG0311",
        None,
        "the join failed because the cluster runs an incompatible stack",
        "use the same configuration as the group, or another cluster name",
    ),
    code(
        "RG0312",
        None,
        "a metadata entry has a reserved key, or it or an annotation exceeds a size limit",
        "shorten or rename the entry (see docs/guide/membership.md)",
    ),
    code(
        "RG0313",
        None,
        "a group of the same name was not merged, because its stack is incompatible",
        "restart one group with the configuration of the other, or with another cluster name",
    ),
    code(
        "RG0314",
        None,
        "an observer found no member of the cluster, or none that reported its view",
        "check the cluster name, and use the members' transport, discovery settings and key; `rgroups doctor` checks IP multicast",
    ),
    code(
        "RG0315",
        None,
        "another member evicted this one, which has stopped",
        "remove the cause that the reason names, then restart the process",
    ),
    code(
        "RG0316",
        None,
        "an eviction was invalid or timed out",
        "check the member's name with `rgroups status`; if the coordinator is a JGroups member, stop the \
         process instead",
    ),
    code(
        "RG0317",
        None,
        "a member is being evicted at the request of another member",
        "none; the message names both members and the reason",
    ),
    code(
        "RG0320",
        None,
        "a shutdown timed out waiting for RPC handlers or for jobs that run under a lock",
        "allow more time in Channel::shutdown, or make the handlers finish sooner",
    ),
    code(
        "RG0321",
        None,
        "a join hook failed, such as that of a shard host, so the member has left again",
        "fix the cause that the message names",
    ),
    code(
        "RG0322",
        None,
        "a shutdown could not finish some work, such as saving shards",
        "see the earlier errors in the log",
    ),
    code(
        "RG0402",
        Some("JGRP000032"),
        "the destination's IP address and port are unknown",
        "the address is requested automatically; if this persists, run `rgroups doctor` on both \
         hosts",
    ),
    code(
        "RG0410",
        None,
        "a send is blocked because a receiver has not yet processed or confirmed earlier \
         messages",
        "speed up the named member, or raise the limit that the warning names",
    ),
    code("RG0411", None, "the channel is closed", "connect a new channel"),
    code(
        "RG0412",
        None,
        "the destination is not in the current view",
        "send only to members of the current view (membership list); a restarted member has a \
         new address",
    ),
    code(
        "RG0413",
        None,
        "the message is larger than the stack allows",
        "add the FRAG2 protocol to the stack to split large messages",
    ),
    code(
        "RG0414",
        None,
        "flow control allows more unread data than this member's memory_budget",
        "lower MFC.max_credits and UFC.max_credits on every member, or raise memory_budget",
    ),
    code(
        "RG0415",
        None,
        "the remaining members may not all have a removed member's last messages",
        "if the members must agree, compare their data in the application; check for a paused or \
         failed member",
    ),
    code(
        "RG0416",
        None,
        "a full retransmission buffer discarded messages that some members lack; this member \
         cannot supply them if their sender crashes",
        "a member reads too slowly; raise STABLE.max_bytes to retain more messages",
    ),
    code(
        "RG0417",
        None,
        "a message timed out in flow control and was not sent",
        "speed up the named member, or change slow_member or slow_member_timeout in MFC and UFC",
    ),
    code(
        "RG0419",
        None,
        "members may have delivered different messages before a view change",
        "set GMS.view_synchrony=true on every member; if it is set, a member was paused, \
         unreachable or behind a very slow link",
    ),
    code(
        "RG0420",
        Some("JGRP000011"),
        "dropped a message whose sender is not in the view",
        "normal while members join or leave; if it persists, the sender was removed and will \
         rejoin through the MERGE3 protocol",
    ),
    code(
        "RG0421",
        None,
        "the payload has no encoding in the JGroups wire format",
        "send the payload as bytes",
    ),
    code("RG0431", None, "a synchronous send needs the RSVP protocol", "add RSVP to the stack"),
    code(
        "RG0432",
        None,
        "a send waits for a JGroups member that has never acknowledged one and may lack RSVP",
        "add RSVP to the JGroups member's stack, or wait only for receipt \
         (SyncLevel::OnContiguous) with a timeout above STABLE.desired_avg_gossip",
    ),
    code(
        "RG0433",
        None,
        "some recipients did not acknowledge a synchronous message",
        "check that the named members read their messages; one may be the sender",
    ),
    code(
        "RG0434",
        None,
        "dropped messages without flow control, because unread messages reached inbound_limit",
        "read events faster, raise inbound_limit, or send with flow control",
    ),
    code(
        "RG0436",
        None,
        "a custom protocol dropped an outgoing message or request, or no protocol handles it",
        "check the custom protocols of the stack, or add the one that provides the service",
    ),
    code(
        "RG0437",
        None,
        "the application has stopped reading its events or a subscription, which blocks the \
         senders",
        "keep reading the stream or drop it; if the application needs no raw messages, use \
         ChannelBuilder::join instead of connect",
    ),
    code(
        "RG0438",
        None,
        "cannot publish to a broadcast topic while the view contains a JGroups member",
        "declare the topic direct (ChannelBuilder::direct), or use raw messages (Channel::send) \
         to reach JGroups members",
    ),
    code(
        "RG0439",
        None,
        "failed to encode or decode a topic message",
        "use the same type and codec for the topic on all members",
    ),
    code(
        "RG0440",
        Some("JGRP000010"),
        "dropped a packet of an incompatible JGroups version",
        "run the same minor version on all members; the transport's wire_version selects that of \
         an rgroups member",
    ),
    code(
        "RG0441",
        Some("JGRP000012"),
        "dropped a message of another cluster on the same address and port",
        "use a separate multicast address or port for each cluster",
    ),
    code(
        "RG0442",
        None,
        "received network data that could not be decoded",
        "another program uses the port, or the peer uses an unknown protocol: run `rgroups \
         decode` on a capture",
    ),
    code(
        "RG0443",
        None,
        "received a message whose sender address is not a member UUID",
        "capture the traffic and run `rgroups decode` on it to identify the sender",
    ),
    code(
        "RG0444",
        None,
        "dropped a message of a protocol that is not in this member's stack",
        "add the named protocol to this member, or remove it from the sender",
    ),
    code(
        "RG0445",
        None,
        "dropped a message that exceeds a size limit of this member",
        "set the named attribute to the same value on all members",
    ),
    code(
        "RG0446",
        None,
        "receive loops wait for each other's credit and have used up the reply reserve",
        "send at most one reply per message from the loop, no larger than the message, or send on \
         another topic",
    ),
    code(
        "RG0447",
        None,
        "a subscription may have missed messages",
        "clear or fetch again whatever the application derives from them",
    ),
    code(
        "RG0448",
        None,
        "discarded a one-way call, because the method has no handler or the member is shutting down",
        "call only the members that serve the method, for example by role, or wait for responses",
    ),
    code(
        "RG0449",
        None,
        "failed to fetch the state of a topic",
        "respond to Item::StateRequest at the other subscribers, or raise the timeout",
    ),
    code(
        "RG0450",
        None,
        "a synchronous send has an invalid list of receivers",
        "set AckOptions::to only for a multicast, and name at least one member",
    ),
    code(
        "RG0451",
        None,
        "skipped a message, because its header or payload has a Java class without a decoder",
        "if this member needs the message, register the class with ChannelBuilder::decoders (feature `unstable`)",
    ),
    code(
        "RG0452",
        None,
        "the member left, because it could neither decode nor skip the messages with a Java class",
        "register a decoder that reads exactly what the writeTo method of the class writes",
    ),
    code(
        "RG0453",
        None,
        "a subscription with Overflow::CutOff was not read, and drops its messages until it is",
        "find what its task waits for, or give Overflow::CutOff a longer time",
    ),
    code(
        "RG0454",
        None,
        "the member was excluded while its application was not reading, and stays out until it reads",
        "find what the reader that RG0437 names waits for, or restart the process",
    ),
    code(
        "RG0455",
        None,
        "the member left before the application had consumed the messages that had arrived",
        "keep reading until the stream ends, give the shutdown more time, or drop unused \
         subscriptions first",
    ),
    code(
        "RG0456",
        None,
        "a busy direct topic that most members read is sent once per subscriber, although the transport has IP multicast",
        "declare it with ChannelBuilder::broadcast, unless slow non-subscribers must not delay it",
    ),
    code(
        "RG0500",
        None,
        "the member is reachable from other hosts without authentication or encryption",
        "create a key with `rgroups keygen` and give it to all members, or enable TLS; see docs/guide/security.md",
    ),
    code(
        "RG0501",
        None,
        "a key file, keystore or truststore cannot be used",
        "correct the file; a running member keeps its previous keys and reads the file again when it changes",
    ),
    code(
        "RG0502",
        None,
        "the key file is readable by all users of the host",
        "restrict it with `chmod 600`",
    ),
    code(
        "RG0503",
        None,
        "the stack protects only a part of the traffic",
        "use a cluster key unless the group has Java members; see SECURITY.md",
    ),
    code(
        "RG0510",
        None,
        "rejected a peer that sends plain text",
        "give the peer the same cluster key, TLS settings or encryption protocol",
    ),
    code(
        "RG0511",
        None,
        "rejected a peer that requires encryption, which this member does not use",
        "give this member the group's cluster key or TLS settings, or use another multicast address",
    ),
    code(
        "RG0512",
        None,
        "rejected a peer that uses another key",
        "compare the key ids with `rgroups key list`; add a new key on all members before any member uses it",
    ),
    code(
        "RG0513",
        None,
        "rejected data that is damaged, forged or replayed",
        "no action is needed for the group; find out why the named address sends such data",
    ),
    code(
        "RG0514",
        None,
        "a TLS handshake failed",
        "check that each side's certificate is valid and trusted by the other side",
    ),
    code(
        "RG0515",
        None,
        "AUTH rejected the token of a peer",
        "give the peer the same AUTH settings if it should be a member",
    ),
    code(
        "RG0516",
        None,
        "closed a connection of a non-member, which exceeded a deadline or the budget of its listener",
        "find out why the named address connects, and restrict the ports with a firewall",
    ),
    code(
        "RG0530",
        None,
        "a seed, discovery source or bind address needs the network, but the member has no authentication",
        "use a cluster key or mutual TLS; on a trusted network, pass --insecure or set RGROUPS_INSECURE=1",
    ),
    code(
        "RG0533",
        None,
        "postponed a connection, because unauthenticated connections take too much time",
        "find out why the named address connects so often, and restrict the ports with a firewall",
    ),
    code(
        "RG0534",
        None,
        "an address replays sealed datagrams, or does not respond to challenges",
        "if the named address is a member, check that unicast datagrams reach it; otherwise find out why it repeats the group's traffic",
    ),
    code(
        "RG0537",
        None,
        "this member's TLS certificate expires soon or has expired",
        "replace the keystore with a renewed one; the member reads it without a restart",
    ),
    code(
        "RG0602",
        None,
        "no other member provided a state",
        "handle Event::StateRequested on at least one other member",
    ),
    code(
        "RG0603",
        None,
        "the state transfer timed out",
        "increase the timeout, or fetch from another member",
    ),
    code(
        "RG0604",
        None,
        "the chosen state provider is not in the view",
        "choose a current member, or let rgroups choose one",
    ),
    code(
        "RG0605",
        None,
        "this member is already fetching a state",
        "wait for the previous fetch to finish",
    ),
    code(
        "RG0606",
        None,
        "the stack has no state transfer protocol",
        "add STATE, STATE_SOCK or STATE_TRANSFER to the stack; the presets include \
         STATE_TRANSFER",
    ),
    code(
        "RG0607",
        None,
        "the channel was closed during a state transfer",
        "connect a new channel and fetch the state again",
    ),
    code(
        "RG0608",
        None,
        "the application stopped reading the incoming state",
        "read the state to the end without long pauses",
    ),
    code(
        "RG0609",
        None,
        "the requester no longer needs the state",
        "stop writing the state and drop the writer",
    ),
    code(
        "RG0610",
        None,
        "the multicasts buffered during a state transfer exceeded max_held_bytes",
        "retry, or raise max_held_bytes",
    ),
    code(
        "RG0801",
        None,
        "a request was not sent because too many are waiting for a response",
        "wait for some of them to complete",
    ),
    code(
        "RG0802",
        None,
        "failed to encode or decode the arguments or result of an RPC",
        "use the same types in the caller and the handler",
    ),
    code(
        "RG0803",
        None,
        "the target did not respond before the timeout",
        "increase the timeout; if the message states that the request was not sent, the called \
         member reads too slowly",
    ),
    code(
        "RG0804",
        None,
        "the target left before it responded",
        "the request may have been executed: repeat it only if it is idempotent",
    ),
    code(
        "RG0805",
        None,
        "the target runs JGroups, which cannot decode typed or byte arguments",
        "use `call_values`, which both rgroups and JGroups support",
    ),
    code(
        "RG0806",
        None,
        "the target has no handler for the method",
        "register a handler with that name on the called member",
    ),
    code(
        "RG0807",
        None,
        "the handler returned an error, panicked or threw an exception",
        "see the handler's error in the message",
    ),
    code(
        "RG0808",
        None,
        "a method is overloaded, and refused a request that it could not serve in time",
        "repeat the RPC later or at another member; add members, raise Method::limit, or make the handlers faster",
    ),
    code(
        "RG0809",
        None,
        "the target could not decode the request",
        "run the same version on all members",
    ),
    code(
        "RG0810",
        None,
        "the RPC returned without this response, because enough others had arrived",
        "no action needed; to wait for more responses, change CallOptions::wait",
    ),
    code(
        "RG0811",
        None,
        "the target skipped the request, because the state that it fetched already includes it",
        "no action needed: the called member has just joined or rejoined and is up to date",
    ),
    code(
        "RG0812",
        None,
        "CallOptions::filter discarded the response",
        "no action needed: the called member executed the request",
    ),
    code(
        "RG0813",
        None,
        "the target skipped the request, because the state that it fetched lacks it but includes \
         the caller's later messages",
        "send the RPC to that member again; this is safe because the member did not execute it",
    ),
    code(
        "RG0814",
        None,
        "the target is shutting down",
        "send the RPC to another member; this is safe because it was not executed",
    ),
    code(
        "RG0815",
        None,
        "no application member matches the RPC's targets",
        "check the name of the role, or wait until such a member has joined",
    ),
    code(
        "RG0816",
        None,
        "no member served the method by the deadline of a call to any worker",
        "check the method's name, and that a member which serves it is running",
    ),
    code(
        "RG0817",
        None,
        "all workers of the method were busy until the deadline of a call",
        "add workers, raise the method's limit, or allow more time; the request was not executed",
    ),
    code(
        "RG0901",
        None,
        "the stack has no COUNTER protocol",
        "add it with config.on_top(\"COUNTER\")",
    ),
    code(
        "RG0902",
        None,
        "a counter operation timed out, and may still be applied",
        "check that the coordinator has the COUNTER protocol, is responsive and is reachable",
    ),
    code(
        "RG0904",
        None,
        "the coordinator refused a counter operation",
        "fix the cause that the message gives, then retry",
    ),
    code(
        "RG0905",
        None,
        "too many counter operations are pending, or the counter name is too long",
        "wait for pending operations to complete, or use a shorter name",
    ),
    code(
        "RG0912",
        None,
        "the lock was already held, or the timeout expired",
        "retry, with a longer timeout if necessary",
    ),
    code(
        "RG0913",
        None,
        "another member uses the semaphore with a different number of permits",
        "use the same number of permits on all members while the semaphore is in use",
    ),
    code(
        "RG0915",
        None,
        "a lock was revoked while in use, so another member may now hold it",
        "stop using the resource when `LockGuard::lost` returns; pass it `LockGuard::token`, and \
         make it reject tokens below the highest that it has seen",
    ),
    code(
        "RG0916",
        None,
        "the job of an election's leader panicked, so this member released the leadership",
        "fix the cause of the panic; the member campaigns again after a delay",
    ),
    code(
        "RG0920",
        None,
        "this member is neither a replica nor a client of the store",
        "make the member a replica with ChannelBuilder::voters(n), or a client with \
         ChannelBuilder::store_client",
    ),
    code(
        "RG0921",
        None,
        "the store is not founded, has no reachable majority of its voters, or has too few voters",
        "wait for replicas that are restarting, start the missing ones (`rgroups node CLUSTER \
         --voters N`) or repair the network; only if a majority is lost for good, run \
         `rgroups store recover`",
    ),
    code(
        "RG0922",
        None,
        "a setting of the store is invalid, or its data directory is locked, corrupt, unwritable \
         or from another cluster",
        "correct the setting, and give each replica its own writable directory; move a corrupt one \
         aside, so that the replica copies the store from the others",
    ),
    code(
        "RG0923",
        None,
        "the store was replaced, so acknowledged updates may have been lost",
        "set each counter to a value that is safe to continue from, also those that `rgroups store \
         list` lacks, then run `rgroups store allow-new-counters`; rebuild the maps if necessary",
    ),
    code(
        "RG0924",
        None,
        "a store operation got no result and may have been applied",
        "read the counter or key before repeating an operation that is not idempotent",
    ),
    code(
        "RG0925",
        None,
        "a map update timed out because other members kept changing the same entry",
        "retry, spread the updates over more keys, or use a counter",
    ),
    code(
        "RG0926",
        None,
        "an operation exceeds 1 MB or the store's quota, or this member has too many pending \
         operations or held locks",
        "use smaller values, wait for pending operations, remove entries, or raise store_quota",
    ),
    code(
        "RG0927",
        None,
        "a backup, a restore, a recovery or a change of the number of voters was refused or failed",
        "see `rgroups store status`; a restore replaces data only on request, and a recovery needs \
         a store without a majority",
    ),
    code(
        "RG0928",
        None,
        "this replica has given up its store in favour of another, or has started a restored or \
         recovered one",
        "if the retired store had data that is needed, save it with `rgroups store backup \
         --retired`; name the founders to prevent a second founding",
    ),
    code(
        "RG0929",
        None,
        "the storage of this replica has failed, so it no longer votes and continues as a client",
        "free or repair the disk, and the replica reopens its data directory; for other causes, \
         follow the message and restart the member",
    ),
    code(
        "RG0940",
        None,
        "the cluster has several stores, and none of them is given up without a command",
        "compare them with `rgroups store status`, and choose one with `rgroups store resolve \
         CLUSTER --keep ID --retire ID`",
    ),
    code(
        "RG0950",
        None,
        "a replica of the store cannot sync, because its disk has stalled or its storage has \
         failed",
        "check the disk of the named member; a standby takes its seat, and it resumes by itself \
         once the disk works",
    ),
    code(
        "RG0951",
        None,
        "so many voters share a host or a zone that its failure would stop the store",
        "run replicas on at least three hosts, and in three zones if they declare zones; set \
         host_id if different machines have the same address",
    ),
    code(
        "RG0960",
        None,
        "this replica's copy of the store is damaged, so it no longer votes and continues as a \
         client",
        "check the host's disk and memory, move the data directory aside, and restart the member; \
         it then copies the store from the other voters",
    ),
    code(
        "RG0961",
        None,
        "the states of two replicas differ, and no majority of the voters shows which one is \
         damaged",
        "start the missing voters, which decide; if they are lost, restart the named replicas one \
         at a time, so that they read their data directories again",
    ),
    code(
        "RG0970",
        None,
        "a transaction or a listing has an invalid argument",
        "create a transaction and its maps from the same channel, and list at least one item per page",
    ),
    code(
        "RG0971",
        None,
        "a held map entry could not be written again or removed",
        "fix the cause that the message names; unless its fence has ended, the member keeps trying",
    ),
    code(
        "RG0980",
        None,
        "this member and the cluster have different numbers of shards under one name",
        "use the same number everywhere; to change it, give the shards a new name",
    ),
    code(
        "RG0981",
        None,
        "no member owned the shard of a key by the deadline of a call",
        "run `rgroups status`, and check that a host of the shards is running and reaches the store",
    ),
    code(
        "RG0982",
        None,
        "a shard could not be loaded or saved",
        "fix the cause that the message names; loading is repeated, but unsaved state is lost",
    ),
    code(
        "RG1001",
        None,
        "an ordered map needs the SEQUENCER protocol",
        "add SEQUENCER below FRAG2 with config.with_total_order(), or use MapBuilder::unordered",
    ),
    code(
        "RG1002",
        None,
        "the fetched state is not a map of supported values",
        "check that every member opens the map, and that Java objects are within the decoder \
         limits",
    ),
    code(
        "RG1003",
        None,
        "a key or value has an unsupported or unexpected type",
        "use supported key and value types, and the same types on all members; `Map::skip_undecodable` lists the valid entries",
    ),
    code(
        "RG1004",
        None,
        "a map change was applied locally, but some members have not confirmed it",
        "do not repeat the change: it is still in flight to the members that the message lists",
    ),
    code(
        "RG1006",
        None,
        "the replicas of a map differ, because an update or a repair failed",
        "see the message for the members and the cause; a member that leaves and rejoins fetches \
         the map again",
    ),
    code(
        "RG1007",
        None,
        "the view changed during a map change, which may or may not have been applied",
        "to find out whether it was applied, read the key after the next successful change",
    ),
];
