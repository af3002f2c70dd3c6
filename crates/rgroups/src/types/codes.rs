//! Error and warning codes, with their meanings and JGroups equivalents.
//!
//! The meaning of a code never changes, and a retired code is never reused.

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
/// | `RG06` | state transfer |
/// | `RG08` | RPC |
/// | `RG09` | counters and locks |
/// | `RG10` | maps |
pub const ALL: &[Code] = &[
    code(
        "RG0100",
        None,
        "unknown protocol",
        "check the spelling; the message suggests the most similar name",
    ),
    code(
        "RG0101",
        Some("JGRP000001"),
        "unknown protocol attribute",
        "check the spelling; `rgroups config explain PROTOCOL` lists all attributes",
    ),
    code(
        "RG0102",
        None,
        "invalid attribute value",
        "use a value of the form that the message describes",
    ),
    code("RG0103", None, "the cluster name is empty or too long", "use a name of 1 to 32767 bytes"),
    code(
        "RG0104",
        None,
        "the protocols do not form a valid stack",
        "add, remove or reorder protocols as the message describes",
    ),
    code(
        "RG0105",
        None,
        "the protocol is not implemented in rgroups",
        "use the alternative that the message suggests",
    ),
    code("RG0106", None, "malformed configuration file", "fix the syntax at the reported location"),
    code(
        "RG0107",
        None,
        "a property reference is unterminated or undefined",
        "write ${name:default}, or define the property with -D",
    ),
    code(
        "RG0108",
        None,
        "failed to read a configuration file",
        "check the path and the permissions; the message gives the cause",
    ),
    code("RG0109", None, "conflicting attribute values", "change one of the two reported values"),
    code(
        "RG0110",
        None,
        "JGroups parses the value in an unexpected way",
        "write the value in an unambiguous form",
    ),
    code(
        "RG0111",
        None,
        "the attribute does not apply to rgroups",
        "no action needed: the attribute is ignored",
    ),
    code(
        "RG0112",
        None,
        "the protocol is replaced by an equivalent one, or omitted from the stack",
        "no action needed: the message names the replacement, or the reason for the omission",
    ),
    code("RG0113", None, "obsolete attribute", "remove the attribute"),
    code(
        "RG0114",
        None,
        "the value has no effect or is unsupported in rgroups",
        "change or remove the attribute; the message gives the reason",
    ),
    code("RG0115", None, "misplaced configuration element", "move or remove the reported element"),
    code(
        "RG0201",
        None,
        "failed to bind an address or port",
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
        "failed to start diagnostics; the member runs without them",
        "change diag.port or diag.bind_interfaces",
    ),
    code("RG0301", None, "failed to join the cluster", "run `rgroups doctor --cluster NAME`"),
    code(
        "RG0302",
        None,
        "no other member was found, so this member started a new group",
        "if other members should exist, run `rgroups doctor`",
    ),
    code(
        "RG0303",
        None,
        "left without confirmation from the coordinator",
        "no action needed: failure detection removes the member",
    ),
    code(
        "RG0306",
        None,
        "this member is not in the primary partition (the side of a split that may continue)",
        "the other members continue; wait for a merge (see docs/guide/partitions.md)",
    ),
    code(
        "RG0307",
        None,
        "members have different PRIMARY settings",
        "configure the same policy and quorum on every member",
    ),
    code(
        "RG0308",
        None,
        "a suspected member is being excluded",
        "if the member is alive, fix its host or network, or raise the failure detection \
         timeouts",
    ),
    code(
        "RG0309",
        None,
        "left, but the last messages may not have been delivered",
        "the named member is slow or has failed; to wait longer, call `send_and_wait` before \
         closing",
    ),
    code(
        "RG0310",
        None,
        "member discovery failed: a host name did not resolve, or the provider returned an error",
        "check the host name, or the discovery backend's location and permissions; the lookup is \
         retried",
    ),
    code(
        "RG0402",
        Some("JGRP000032"),
        "the physical address of a member is unknown",
        "the address is requested automatically; if this persists, run `rgroups doctor` on both \
         hosts",
    ),
    code(
        "RG0410",
        None,
        "a send is waiting for credit",
        "the named member reads too slowly: speed it up, or raise max_credits",
    ),
    code("RG0411", None, "the channel is closed", "connect a new channel"),
    code(
        "RG0412",
        None,
        "the destination is not in the view",
        "send only to members of the current view; a restarted member has a new address",
    ),
    code(
        "RG0413",
        None,
        "the message exceeds the size limit of the stack",
        "add FRAG2 to the stack to fragment messages",
    ),
    code(
        "RG0414",
        None,
        "the credit granted to other members exceeds the memory budget",
        "lower max_credits of MFC and UFC on every member, or raise the budget",
    ),
    code(
        "RG0415",
        None,
        "surviving members may differ in the last messages of an excluded member",
        "compare the messages in the application if necessary; a member that did not respond is \
         paused or has failed",
    ),
    code(
        "RG0416",
        None,
        "delivered messages were evicted before they became stable",
        "a member reads too slowly; raise STABLE.max_bytes to retain more messages",
    ),
    code(
        "RG0417",
        None,
        "a send timed out waiting for credit",
        "the named member reads too slowly; slow_member in MFC and UFC sets the policy",
    ),
    code(
        "RG0418",
        None,
        "a send was refused because this member is not in the primary partition",
        "wait for Event::Primary; PRIMARY.minority sets the policy",
    ),
    code(
        "RG0419",
        None,
        "the members of a new view may have delivered different messages before it",
        "set GMS.view_synchrony=true on every member; if it is set, a member was paused or \
         unreachable",
    ),
    code(
        "RG0420",
        Some("JGRP000011"),
        "received a message from a non-member",
        "normal during view changes; if it persists, the sender was excluded and will rejoin \
         through MERGE3",
    ),
    code(
        "RG0421",
        None,
        "a message was not sent because its payload has no encoding in the JGroups wire format",
        "send the payload as bytes",
    ),
    code("RG0431", None, "acknowledgements require RSVP", "add RSVP to the stack"),
    code(
        "RG0432",
        None,
        "a synchronous send is waiting for a JGroups member that may have no RSVP",
        "add RSVP to the JGroups member's stack, or wait only for receipt \
         (SyncLevel::OnContiguous) with a timeout above STABLE.desired_avg_gossip",
    ),
    code(
        "RG0433",
        None,
        "a message with the RSVP flag was not acknowledged by all members",
        "use `send_and_wait` to get a result per member",
    ),
    code(
        "RG0434",
        None,
        "messages without flow control were dropped at the inbound limit",
        "read events faster, raise inbound_limit, or send with flow control",
    ),
    code(
        "RG0435",
        None,
        "a receiver callback panicked",
        "see the panic message on standard error; the sender sees the message as failed",
    ),
    code(
        "RG0436",
        None,
        "a custom protocol dropped a message, or no protocol provides the requested service",
        "check the custom protocols of the stack, or add the one that provides the service",
    ),
    code(
        "RG0440",
        Some("JGRP000010"),
        "received a packet with an incompatible version",
        "run the same minor version on all members",
    ),
    code(
        "RG0441",
        Some("JGRP000012"),
        "received a message from another cluster on the same address",
        "use a separate multicast address or port for each cluster",
    ),
    code(
        "RG0442",
        None,
        "failed to decode data from a peer",
        "another program uses the port, or the peer uses an unknown protocol: run `rgroups \
         decode` on a capture",
    ),
    code(
        "RG0443",
        None,
        "received a message whose sender is not a member address",
        "run `rgroups decode` on a capture",
    ),
    code(
        "RG0602",
        None,
        "no member provided the state",
        "handle Event::StateRequested on at least one other member",
    ),
    code(
        "RG0603",
        None,
        "state transfer timed out",
        "increase the timeout, or fetch from another member",
    ),
    code(
        "RG0604",
        None,
        "the requested state provider is not in the view",
        "choose a member of the current view, or let rgroups choose the provider",
    ),
    code("RG0605", None, "a state transfer is already in progress", "wait for it to finish"),
    code(
        "RG0606",
        None,
        "state transfer requires STATE, STATE_SOCK or STATE_TRANSFER",
        "add one to the stack; the presets include STATE_TRANSFER",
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
        "the application stopped reading a streamed state",
        "read the state to the end",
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
        "too many multicasts without flow control arrived during a state transfer",
        "retry, or raise max_held_bytes",
    ),
    code(
        "RG0801",
        None,
        "this member has too many pending RPCs or service requests",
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
        "an RPC timed out",
        "increase the timeout; if the message states that the request was not sent, the target \
         reads too slowly",
    ),
    code(
        "RG0804",
        None,
        "the target left during an RPC",
        "the request may have been executed: repeat it only if it is idempotent",
    ),
    code(
        "RG0805",
        None,
        "JGroups members cannot receive RPCs with typed or byte arguments",
        "use `call_values`, which both rgroups and JGroups support",
    ),
    code(
        "RG0806",
        None,
        "the target has no such method",
        "register a handler with that name on the target",
    ),
    code("RG0807", None, "an RPC handler failed", "see the handler's error in the message"),
    code(
        "RG0808",
        None,
        "the target has reached its limit of concurrent requests",
        "make the handlers faster, or make fewer concurrent RPCs",
    ),
    code(
        "RG0809",
        None,
        "the target failed to decode a request",
        "run the same version on all members",
    ),
    code(
        "RG0810",
        None,
        "an RPC completed before this target responded",
        "no action needed: the RPC had enough responses",
    ),
    code(
        "RG0811",
        None,
        "the target skipped an RPC because its fetched state already contains the effect",
        "no action needed: the target has just joined or rejoined",
    ),
    code(
        "RG0812",
        None,
        "the RPC's filter rejected a response",
        "no action needed: the target executed the request",
    ),
    code(
        "RG0813",
        None,
        "the target did not execute an RPC because its state transfer skipped the request",
        "repeat the RPC for that member",
    ),
    code(
        "RG0901",
        None,
        "a counter was used, but the COUNTER protocol is not in the stack",
        "add it with config.on_top(\"COUNTER\")",
    ),
    code(
        "RG0902",
        None,
        "a counter operation timed out",
        "check that the coordinator has COUNTER, is responsive and is in the primary view",
    ),
    code(
        "RG0903",
        None,
        "the outcome of a counter operation is unknown",
        "read the counter: a JGroups coordinator may have applied the operation before it left",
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
        "wait for some of them to complete, or use a shorter name",
    ),
    code(
        "RG0911",
        None,
        "a lock or semaphore was used, but the LOCK protocol is not in the stack",
        "add it with config.on_top(\"LOCK\")",
    ),
    code(
        "RG0912",
        None,
        "failed to acquire a lock in time",
        "the lock is held: retry with a longer timeout",
    ),
    code(
        "RG0913",
        None,
        "the semaphore is in use with a different number of permits",
        "use the same number of permits on all members while the semaphore is in use",
    ),
    code(
        "RG0914",
        None,
        "this member has too many lock requests, or the lock name is too long",
        "release some locks, raise LOCK.max_requests, or use a shorter name",
    ),
    code(
        "RG0915",
        None,
        "a lock was lost before it was released",
        "another member may have held it: watch `LockGuard::lost` and use the fencing token",
    ),
    code(
        "RG0916",
        None,
        "a lock status request timed out",
        "retry: the view has changed or is not known to be primary, or a member is slow",
    ),
    code(
        "RG1001",
        None,
        "a map was opened on a stack without SEQUENCER",
        "add SEQUENCER below FRAG2 with config.with_total_order(), or use MapBuilder::unordered",
    ),
    code(
        "RG1002",
        None,
        "the fetched state is not a map of supported values",
        "store only Java primitive wrappers (such as Integer or Boolean), strings and byte arrays",
    ),
    code(
        "RG1003",
        None,
        "a map key or value is unsupported or has the wrong type",
        "use supported key and value types, and the same types on all members",
    ),
    code(
        "RG1004",
        None,
        "a map change was not confirmed by all members",
        "do not repeat the change: it is still in flight to the members that the message lists",
    ),
    code(
        "RG1005",
        None,
        "timed out waiting for map replicas to synchronise",
        "retry; every member of the cluster must have opened the map",
    ),
    code(
        "RG1006",
        None,
        "map replicas have diverged and could not be reconciled",
        "see the message for the members and the cause; a member that leaves and rejoins \
         fetches the map again",
    ),
    code(
        "RG1007",
        None,
        "a map change overlapped a view change and may be lost",
        "read the key after the next successful change",
    ),
];
