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
        "the configuration sets an attribute that the protocol does not have",
        "check the spelling; `rgroups config explain PROTOCOL` lists all attributes",
    ),
    code(
        "RG0102",
        None,
        "a protocol attribute in the configuration has an invalid value",
        "use a value of the form that the message describes",
    ),
    code("RG0103", None, "the cluster name is empty or too long", "use a name of 1 to 32767 bytes"),
    code(
        "RG0104",
        None,
        "the configured protocol stack is invalid: protocols are missing, conflicting or out of \
         order",
        "add, remove or reorder protocols as the message describes",
    ),
    code(
        "RG0105",
        None,
        "the configuration names a JGroups protocol that rgroups does not implement",
        "use the alternative that the message suggests",
    ),
    code("RG0106", None, "malformed configuration file", "fix the syntax at the reported location"),
    code(
        "RG0107",
        None,
        "a ${...} placeholder in the configuration has no closing brace, or names an undefined \
         property",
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
        "two configured attributes have values that conflict with each other",
        "change one of the two reported values",
    ),
    code(
        "RG0110",
        None,
        "a value in an XML configuration is parsed by JGroups' rules, which differ from its \
         usual meaning (for example, 1KiB is parsed as 1000 bytes)",
        "rewrite the value as the message suggests",
    ),
    code(
        "RG0111",
        None,
        "the configuration sets a JGroups attribute that rgroups does not use",
        "no action needed: the attribute is ignored",
    ),
    code(
        "RG0112",
        None,
        "rgroups replaced a configured JGroups protocol with an equivalent one, or omitted it",
        "no action needed: the message names the replacement, or the reason for the omission",
    ),
    code("RG0113", None, "the configuration sets an obsolete attribute", "remove the attribute"),
    code(
        "RG0114",
        None,
        "a configured attribute value has no effect or is unsupported in rgroups",
        "change or remove the attribute; the message gives the reason",
    ),
    code(
        "RG0115",
        None,
        "an element of the configuration file is nested inside an element that does not allow \
         it",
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
        "a member failed to start because a thread, I/O poller or random seed was unavailable",
        "check the resource limits of the process",
    ),
    code(
        "RG0203",
        None,
        "failed to start the listener for diagnostic queries; the member runs but cannot be \
         inspected remotely",
        "change diag.port or diag.bind_interfaces",
    ),
    code(
        "RG0210",
        None,
        "a socket operation (send, receive, connect or accept) keeps failing with an OS error",
        "check that the host still has the bound address and a route, and check the firewall and \
         the limit on file descriptors; restart the member if its address has changed",
    ),
    code(
        "RG0211",
        None,
        "the network path to a member drops datagrams that fit the local interface's MTU, so \
         smaller datagrams are sent",
        "check the MTU of the tunnels and switches on that path; `rgroups doctor` shows the size",
    ),
    code(
        "RG0212",
        None,
        "IP multicast does not reach a member, so it gets a unicast copy of every multicast; new \
         members may be unable to find the group",
        "check the firewall, and that a network with IGMP or MLD snooping has a querier",
    ),
    code(
        "RG0213",
        None,
        "connections to the FD_SOCK2 port of a live member are refused, so its crash is detected \
         only by heartbeats",
        "open that port (the transport's port plus 100) in the firewall, or remove FD_SOCK2",
    ),
    code(
        "RG0214",
        None,
        "two members cannot exchange packets although both reach the other members, so one of \
         the two is removed from the view",
        "check the firewall and routes between the two hosts, in both directions",
    ),
    code(
        "RG0218",
        None,
        "TCP connections between two members carry small packets but stall on large ones, so one \
         of the two is removed from the view",
        "check the MTU of the path, or set `net.ipv4.tcp_mtu_probing=1`",
    ),
    code("RG0301", None, "failed to join the cluster", "run `rgroups doctor --cluster NAME`"),
    code(
        "RG0302",
        None,
        "no existing member of the cluster was found while joining, so this member started a \
         new cluster as its only member",
        "if other members should exist, run `rgroups doctor`",
    ),
    code(
        "RG0303",
        None,
        "this member left the cluster, but the coordinator (the member that manages membership) \
         did not confirm the leave",
        "no action needed: the other members will detect that it is gone and remove it",
    ),
    code(
        "RG0308",
        None,
        "a member appears to have failed and is being removed from the cluster",
        "if the member is alive, fix its host or network, or raise the failure detection \
         timeouts",
    ),
    code(
        "RG0309",
        None,
        "this member left the cluster before another member confirmed its last messages, so they \
         may be lost",
        "the named member is slow or has failed; to wait longer, call `send_and_wait` before \
         closing",
    ),
    code(
        "RG0310",
        None,
        "failed to look up the other members: a host name did not resolve, or the discovery \
         backend returned an error",
        "check the host name, or the discovery backend's location and permissions; the lookup is \
         retried",
    ),
    code(
        "RG0311",
        None,
        "failed to join the cluster because its members run a protocol stack that is incompatible \
         with this member's",
        "use the same configuration as the group, or another cluster name",
    ),
    code(
        "RG0312",
        None,
        "a metadata entry of this member has a reserved key or exceeds a size limit",
        "shorten or rename the entry (see docs/guide/membership.md)",
    ),
    code(
        "RG0313",
        None,
        "another group with the same cluster name was not merged, because it runs an incompatible \
         protocol stack",
        "restart one group with the configuration of the other, or with another cluster name",
    ),
    code(
        "RG0314",
        None,
        "an observer found no member of the cluster, or none that reported its view",
        "check the cluster name, and use the members' transport, discovery settings and key",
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
        "RG0402",
        Some("JGRP000032"),
        "cannot send to a member because its IP address and port are not known",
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
    code(
        "RG0411",
        None,
        "the operation failed because the channel (the connection to the cluster) is closed",
        "connect a new channel",
    ),
    code(
        "RG0412",
        None,
        "a message was not sent because its destination is not a current member of the cluster",
        "send only to members of the current view (membership list); a restarted member has a \
         new address",
    ),
    code(
        "RG0413",
        None,
        "a message was not sent because it is larger than the configured protocols allow",
        "add the FRAG2 protocol to the stack to split large messages",
    ),
    code(
        "RG0414",
        None,
        "incoming messages may exceed this member's memory_budget because the flow control \
         limits allow the other members to send more unread data than that",
        "lower MFC.max_credits and UFC.max_credits on every member, or raise memory_budget",
    ),
    code(
        "RG0415",
        None,
        "a member was removed from the cluster, and the remaining members may not all have \
         received its last messages",
        "if the members must agree, compare their data in the application; check for a paused or \
         failed member",
    ),
    code(
        "RG0416",
        None,
        "this member's retransmission buffer was full, so it discarded messages that some \
         members have not received; if the original sender crashes, this member cannot \
         retransmit them",
        "a member reads too slowly; raise STABLE.max_bytes to retain more messages",
    ),
    code(
        "RG0417",
        None,
        "a message was not sent: it timed out in flow control because a receiver has not \
         processed earlier messages",
        "speed up the named member, or change slow_member or slow_member_timeout in MFC and UFC",
    ),
    code(
        "RG0419",
        None,
        "failed to confirm that all members had delivered the same messages before a change of \
         the cluster membership, so their data may differ",
        "set GMS.view_synchrony=true on every member; if it is set, a member was paused or \
         unreachable",
    ),
    code(
        "RG0420",
        Some("JGRP000011"),
        "dropped a message because its sender is not a current member of the cluster",
        "normal while members join or leave; if it persists, the sender was removed and will \
         rejoin through the MERGE3 protocol",
    ),
    code(
        "RG0421",
        None,
        "a message was not sent because its payload has no encoding in the JGroups wire format",
        "send the payload as bytes",
    ),
    code(
        "RG0431",
        None,
        "cannot wait for acknowledgements of a message because the RSVP protocol is not \
         configured",
        "add RSVP to the stack",
    ),
    code(
        "RG0432",
        None,
        "a send is waiting for an acknowledgement from a JGroups member that has never sent one \
         and may lack the RSVP protocol",
        "add RSVP to the JGroups member's stack, or wait only for receipt \
         (SyncLevel::OnContiguous) with a timeout above STABLE.desired_avg_gossip",
    ),
    code(
        "RG0433",
        None,
        "a message was sent with a request for acknowledgement, but some recipients did not \
         acknowledge it",
        "use `send_and_wait` to get a result per member",
    ),
    code(
        "RG0434",
        None,
        "dropped incoming messages that were sent without flow control, because the application \
         has not read earlier ones and their total size reached inbound_limit",
        "read events faster, raise inbound_limit, or send with flow control",
    ),
    code(
        "RG0435",
        None,
        "the application's callback for received messages or events panicked",
        "see the panic message on standard error; the sender sees the message as failed",
    ),
    code(
        "RG0436",
        None,
        "a message or request was not sent: a user-defined protocol in the stack dropped it, or \
         no configured protocol handles that kind of request",
        "check the custom protocols of the stack, or add the one that provides the service",
    ),
    code(
        "RG0437",
        None,
        "the application has stopped reading its events or a topic subscription, which blocks \
         the members that send to it",
        "keep reading the stream or drop it; if the application needs no raw messages, use \
         ChannelBuilder::join instead of connect",
    ),
    code(
        "RG0438",
        None,
        "a message was not published because the view contains a JGroups member, which would \
         mistake a topic message for one of its application",
        "use raw messages (Channel::send) in a cluster with JGroups members",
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
        "dropped a packet because its sender uses an incompatible version of the JGroups wire \
         format",
        "run the same minor version on all members; the transport's wire_version selects that of \
         an rgroups member",
    ),
    code(
        "RG0441",
        Some("JGRP000012"),
        "dropped a message from a different cluster that uses the same network address and port",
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
        "received a message whose sender address is not of a type that identifies a cluster \
         member",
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
        "a send from a receive loop failed, because receive loops wait for each other's credit and \
         have used up the reply reserve",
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
        "a synchronous message was not sent because its list of receivers is invalid",
        "set AckOptions::to only for a multicast, and name at least one member",
    ),
    code(
        "RG0451",
        None,
        "skipped a message, because its header or payload has a Java class without a decoder",
        "if this member needs the message, register the class with ChannelBuilder::decoders",
    ),
    code(
        "RG0452",
        None,
        "the member left, because it could neither decode nor skip the messages with a Java class",
        "register a decoder that reads exactly what the writeTo method of the class writes",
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
        "failed to fetch the application state because no other member provided it",
        "handle Event::StateRequested on at least one other member",
    ),
    code(
        "RG0603",
        None,
        "timed out fetching the application state from another member",
        "increase the timeout, or fetch from another member",
    ),
    code(
        "RG0604",
        None,
        "failed to fetch the application state because the chosen member is not in the cluster",
        "choose a current member, or let rgroups choose one",
    ),
    code(
        "RG0605",
        None,
        "cannot fetch the application state because this member's previous fetch is still \
         running",
        "wait for the previous fetch to finish",
    ),
    code(
        "RG0606",
        None,
        "cannot fetch the application state because no state transfer protocol is configured",
        "add STATE, STATE_SOCK or STATE_TRANSFER to the stack; the presets include \
         STATE_TRANSFER",
    ),
    code(
        "RG0607",
        None,
        "a transfer of application state failed because the channel was closed",
        "connect a new channel and fetch the state again",
    ),
    code(
        "RG0608",
        None,
        "fetching the application state failed because this application stopped reading the \
         incoming data",
        "read the state to the end without long pauses",
    ),
    code(
        "RG0609",
        None,
        "sending the application state was aborted because the member that requested it no \
         longer needs it",
        "stop writing the state and drop the writer",
    ),
    code(
        "RG0610",
        None,
        "failed to fetch the application state from another member: the multicast messages that \
         arrived during the transfer and had to be buffered exceeded max_held_bytes",
        "retry, or raise max_held_bytes",
    ),
    code(
        "RG0801",
        None,
        "a request was not sent because this member has reached its limit of RPCs or other \
         requests that are waiting for a response",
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
        "the called member did not respond to an RPC before the timeout",
        "increase the timeout; if the message states that the request was not sent, the called \
         member reads too slowly",
    ),
    code(
        "RG0804",
        None,
        "the called member left the cluster before it responded to an RPC",
        "the request may have been executed: repeat it only if it is idempotent",
    ),
    code(
        "RG0805",
        None,
        "an RPC was not sent because the called member runs JGroups, which cannot decode typed \
         or byte arguments",
        "use `call_values`, which both rgroups and JGroups support",
    ),
    code(
        "RG0806",
        None,
        "an RPC failed because the called member has no handler for the method name",
        "register a handler with that name on the called member",
    ),
    code(
        "RG0807",
        None,
        "an RPC handler on the called member returned an error, panicked or threw an exception",
        "see the handler's error in the message",
    ),
    code(
        "RG0808",
        None,
        "the called member did not execute an RPC because it is already handling its maximum \
         number of requests",
        "make the handlers faster, or make fewer concurrent RPCs",
    ),
    code(
        "RG0809",
        None,
        "the called member did not execute an RPC because it could not decode the request",
        "run the same version on all members",
    ),
    code(
        "RG0810",
        None,
        "a called member's response is missing because the RPC returned as soon as enough other \
         members had responded",
        "no action needed; to wait for more responses, change CallOptions::wait",
    ),
    code(
        "RG0811",
        None,
        "the called member did not execute an RPC because that would apply it twice: it had \
         just copied the data of another member that had already executed the RPC",
        "no action needed: the called member has just joined or rejoined and is up to date",
    ),
    code(
        "RG0812",
        None,
        "a response to an RPC was discarded by the caller's filter (CallOptions::filter)",
        "no action needed: the called member executed the request",
    ),
    code(
        "RG0813",
        None,
        "the called member did not execute an RPC because that would break the sending order: \
         it had just copied another member's data, which reflects the caller's later messages \
         but not this RPC",
        "send the RPC to that member again; this is safe because the member did not execute it",
    ),
    code(
        "RG0814",
        None,
        "the called member did not execute an RPC because it is shutting down",
        "send the RPC to another member; this is safe because it was not executed",
    ),
    code(
        "RG0815",
        None,
        "an RPC was not sent because no application member matches its targets",
        "check the name of the role, or wait until such a member has joined",
    ),
    code(
        "RG0901",
        None,
        "a distributed counter operation failed because the COUNTER protocol is not configured",
        "add it with config.on_top(\"COUNTER\")",
    ),
    code(
        "RG0902",
        None,
        "a counter operation got no response in time; it may still be applied",
        "check that the coordinator (the member that manages the counters) has the COUNTER \
         protocol, is responsive and is not cut off by a network split",
    ),
    code(
        "RG0904",
        None,
        "the coordinator (the member that manages the counters) refused a counter operation",
        "fix the cause that the message gives, then retry",
    ),
    code(
        "RG0905",
        None,
        "a distributed counter operation was refused: this member has too many pending counter \
         operations, or the counter name is too long",
        "wait for pending operations to complete, or use a shorter name",
    ),
    code(
        "RG0912",
        None,
        "failed to acquire a lock because it was already held or the timeout expired",
        "retry, with a longer timeout if necessary",
    ),
    code(
        "RG0913",
        None,
        "failed to acquire a semaphore because another member uses it with a different total \
         number of permits",
        "use the same number of permits on all members while the semaphore is in use",
    ),
    code(
        "RG0915",
        None,
        "a distributed lock was revoked while this member was still using it (for example, \
         after a network failure cut this member off from the cluster), so another member may \
         now hold the lock",
        "stop using the protected resource as soon as `LockGuard::lost` returns; also pass \
         `LockGuard::token` (a number that increases with each acquisition) to the resource, \
         and make it reject numbers below the highest that it has seen",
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
        "a lock, counter, election or map was used by a member that does not use the store",
        "make the member a replica with ChannelBuilder::voters(n), or a client with \
         ChannelBuilder::store_client",
    ),
    code(
        "RG0921",
        None,
        "the store behind locks, counters, elections and maps is not founded, has no reachable \
         majority of its voters, or has fewer voters than it should",
        "start the missing replicas (`rgroups node CLUSTER --voters N`) or repair the network; if \
         a majority is lost for good, run `rgroups store recover`",
    ),
    code(
        "RG0922",
        None,
        "a setting of the store is invalid, or its data directory is locked, corrupt, unwritable \
         or from another cluster",
        "correct the setting, and give each replica a directory of its own; move a corrupt one \
         aside, so that the replica copies the store from the others",
    ),
    code(
        "RG0923",
        None,
        "acknowledged updates of counters and maps may have been lost, because another store has \
         replaced the previous one",
        "set each counter to a value that is safe to continue from, and rebuild the maps if \
         necessary",
    ),
    code(
        "RG0924",
        None,
        "an operation on a lock, counter or map got no result and may have been applied",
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
        "an operation on a lock, counter or map exceeds 1 MB or the store's quota, or this member \
         has too many pending operations or held locks",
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
        "this replica has met another store of the same cluster, has given up its copy, or has \
         started a successor of its store",
        "if the retired store had data that is needed, save it with `rgroups store backup \
         --retired`; name the founders to prevent a second founding",
    ),
    code(
        "RG0929",
        None,
        "the storage of this replica has failed, so it no longer votes and continues as a client",
        "free or repair the disk and restart the member; a standby takes its seat meanwhile",
    ),
    code(
        "RG1001",
        None,
        "failed to open a replicated map because the SEQUENCER protocol, which gives changes the \
         same order on all members, is not configured",
        "add SEQUENCER below FRAG2 with config.with_total_order(), or use MapBuilder::unordered",
    ),
    code(
        "RG1002",
        None,
        "failed to load a replicated map because the data fetched from another member is not a \
         map of supported values",
        "check that every member opens the map, and that Java objects are within the decoder \
         limits",
    ),
    code(
        "RG1003",
        None,
        "a replicated map operation failed because a key or value has an unsupported or \
         unexpected type",
        "use supported key and value types, and the same types on all members",
    ),
    code(
        "RG1004",
        None,
        "a map change was applied on this member, but some other members have not confirmed it",
        "do not repeat the change: it is still in flight to the members that the message lists",
    ),
    code(
        "RG1006",
        None,
        "members have different contents for the same replicated map, because an update or a \
         repair failed",
        "see the message for the members and the cause; a member that leaves and rejoins fetches \
         the map again",
    ),
    code(
        "RG1007",
        None,
        "a map change may or may not have been applied because the cluster membership changed \
         while it was in progress",
        "to find out whether it was applied, read the key after the next successful change",
    ),
];
