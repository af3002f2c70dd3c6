"""The workloads. Each has one or more setups, and each setup runs its rows on the same members."""

from dataclasses import dataclass
from enum import Enum

# The topic that carries bulk data. zenoh gives it a low priority.
BULK_TOPIC = 63
MAX_MEMBERS = 32


class Operation(Enum):
    """What a job repeats. The value is the command of a member."""

    PUBLISH = "pub"
    CALL = "call"
    PUBLISH_AND_WAIT = "ack"


@dataclass(frozen=True)
class Job:
    """One operation that one member repeats during a round."""

    operation: Operation
    rank: int
    # The topic, or the rank of the member that is called.
    target: int
    # The size of a message, in bytes.
    size: int
    # The number of concurrent operations of an unpaced job.
    tasks: int = 1
    # Operations per second. `None` makes the job unpaced: it runs as fast as the system allows.
    rate: float | None = None
    # The time from the start of the round to the first operation, in seconds.
    delay: float = 0
    # An unpaced message is shorter than `size` by a random number of bytes below this.
    spread: int = 0
    # The prefix of the job's figures. The jobs without one are the main load of their row.
    prefix: str = ""


@dataclass(frozen=True)
class Row:
    """Jobs that run at the same time."""

    name: str
    jobs: list[Job]
    # The figures that tables show. The first one ranks the systems.
    figures: list[str]
    # The length of a round.
    seconds: float = 0.7
    # A limit for rows that take long, and that a link makes repeatable.
    max_rounds: int | None = None
    # The number of processes that compete for the CPUs.
    busy_processes: int = 0
    # The name of the row in the README's table, if it appears there.
    headline: str | None = None


@dataclass(frozen=True)
class Setup:
    """A group of members, which each system forms on a network of its own."""

    systems: list[str]
    # The topics to which each member subscribes.
    subscriptions: list[list[int]]
    rows: list[Row]
    # The ranks of the members whose links have 100 Mbit/s.
    slow_links: tuple[int, ...] = ()

    @property
    def size(self) -> int:
        return len(self.subscriptions)

    def subscribers(self, topic: int) -> list[int]:
        return [rank for rank, topics in enumerate(self.subscriptions) if topic in topics]

    def published_by(self, rank: int) -> list[int]:
        """Returns the topics to which a member publishes in any row."""
        jobs = [job for row in self.rows for job in row.jobs if job.rank == rank]
        return sorted({job.target for job in jobs if job.operation is Operation.PUBLISH})


PUBLISH = Operation.PUBLISH
CALL = Operation.CALL

ENCRYPTED = ["rgroups-tcp-key", "rgroups-udp-key", "zenoh-tls"]
PLAIN = ["rgroups-tcp", "rgroups-udp", "zenoh", "dds"]

RATE_FIGURES = ["per_s", "cpu_us", "wire_B", "packets"]
LATENCY_FIGURES = ["p50_us", "p99_us", "cpu_us", "packets", "switches"]

# Member 0 publishes to the three others.
ONE_TO_THREE = [[], [0], [0], [0]]


def throughput() -> Setup:
    rows = [
        Row(
            "1 to 3, 64 B",
            [Job(PUBLISH, 0, 0, 64)],
            RATE_FIGURES,
            headline="64 B messages to three subscribers",
        ),
        Row(
            "1 to 3, 1,000 B",
            [Job(PUBLISH, 0, 0, 1000)],
            RATE_FIGURES,
            headline="1 KB messages to three subscribers",
        ),
        Row("1 to 3, 900 to 1,100 B", [Job(PUBLISH, 0, 0, 1100, spread=200)], RATE_FIGURES),
    ]
    systems = [*ENCRYPTED, "rgroups-udp-broadcast-key", "nats-tls", *PLAIN, "nats"]
    return Setup(systems, ONE_TO_THREE, rows)


def rpc() -> Setup:
    figures = [*RATE_FIGURES, "p99_us"]
    rows = [
        Row(
            "RPC, 1 caller, 64 B",
            [Job(CALL, 0, 1, 64)],
            LATENCY_FIGURES,
            seconds=0.4,
            headline="median time of an RPC",
        ),
        Row(
            "RPC, 64 callers, 64 B",
            [Job(CALL, 0, 1, 64, tasks=64)],
            figures,
            seconds=0.5,
            headline="RPCs of 64 callers",
        ),
        Row("RPC, 64 callers, 1,000 B", [Job(CALL, 0, 1, 1000, tasks=64)], figures, seconds=0.5),
    ]
    systems = [*ENCRYPTED, "nats-asap-tls", "nats-tls", "tonic-tls", *PLAIN, "nats-asap", "tonic"]
    return Setup(systems, [[], []], rows)


def paced() -> Setup:
    rows = [
        Row("1 to 3, 256 B at 1,000/s", [Job(PUBLISH, 0, 0, 256, rate=1000)], LATENCY_FIGURES),
        Row(
            "1 to 3, 256 B at 20,000/s",
            [Job(PUBLISH, 0, 0, 256, rate=20_000)],
            LATENCY_FIGURES,
            headline="median latency at 20,000 messages per second",
        ),
    ]
    return Setup([*ENCRYPTED, "nats-asap-tls", "nats-tls", *PLAIN, "nats-asap"], ONE_TO_THREE, rows)


def acknowledged() -> Setup:
    rows = []
    for tasks in (1, 64, 1024):
        name = f"acknowledged by 3, 64 B, {tasks:,} at a time"
        job = Job(Operation.PUBLISH_AND_WAIT, 0, 0, 64, tasks=tasks)
        rows.append(Row(name, [job], ["per_s", "p50_us", "cpu_us", "packets"], seconds=0.5))
    systems = [*ENCRYPTED, "nats-asap-tls", "nats-tls", "rgroups-tcp", "dds"]
    return Setup(systems, ONE_TO_THREE, rows)


def beside(is_slow: bool) -> Setup:
    """Measures small calls and messages beside bulk data between the same two members."""
    link = "100 Mbit/s" if is_slow else "fast link"
    probes = [
        Job(CALL, 0, 1, 64, rate=100, prefix="rpc_"),
        Job(PUBLISH, 0, 0, 64, rate=100, delay=0.005, prefix="topic_"),
    ]
    bulk_topic = Row(
        f"beside a bulk topic, {link}",
        [Job(PUBLISH, 0, BULK_TOPIC, 64_000), *probes],
        ["MB_per_s", "rpc_p50_us", "rpc_p99_us", "topic_p50_us", "topic_p99_us"],
        seconds=2.5 if is_slow else 0.8,
        max_rounds=1 if is_slow else None,
    )
    large_message = Row(
        f"beside one 50 MB message, {link}",
        # At this rate, a round has only one message.
        [Job(PUBLISH, 0, BULK_TOPIC, 50_000_000, rate=0.001, delay=0.1), *probes],
        ["max_us", "rpc_max_us", "topic_max_us"],
        seconds=4 if is_slow else 1.2,
        max_rounds=1 if is_slow else 3,
    )
    systems = [*ENCRYPTED, "zenoh-flat-tls", "nats-asap-tls", "tonic-tls", "dds"]
    slow_links = (0, 1) if is_slow else ()
    return Setup(systems, [[], [0, BULK_TOPIC]], [bulk_topic, large_message], slow_links)


def growth(size: int) -> Setup:
    """Gives each member a topic, to which the next two members subscribe."""
    name = f"{size} members, 2 subscribers per topic"
    ranks = range(size)
    jobs = [Job(PUBLISH, rank, rank, 1000, rate=400 / size, delay=rank / 400) for rank in ranks]
    figures = ["cpu_us", "wire_B", "packets", "p50_us"]
    rows = [Row(f"{name}, 1,000 B at 400/s in all", jobs, figures, seconds=0.8)]
    if size in (4, 16):
        jobs = [Job(PUBLISH, rank, rank, 1000) for rank in ranks]
        headline = "1 KB messages among 16 members" if size == 16 else None
        rows.append(
            Row(f"{name}, 1,000 B unpaced", jobs, RATE_FIGURES, seconds=0.5, headline=headline)
        )
    subscriptions = [[(rank - 1) % size, (rank - 2) % size] for rank in ranks]
    return Setup([*ENCRYPTED, "nats-tls", "dds"], subscriptions, rows)


def bystander() -> Setup:
    name = "1 to 1, 1,000 B, beside a non-subscriber at 100 Mbit/s"
    row = Row(name, [Job(PUBLISH, 0, 0, 1000)], RATE_FIGURES)
    return Setup([*ENCRYPTED, "nats-tls", "dds"], [[], [0], []], [row], slow_links=(2,))


def busy() -> Setup:
    name = "1 to 3, 1,000 B, beside 4 busy processes"
    row = Row(name, [Job(PUBLISH, 0, 0, 1000)], RATE_FIGURES, seconds=1, busy_processes=4)
    return Setup([*ENCRYPTED, "dds"], ONE_TO_THREE, [row])


def order() -> Setup:
    def all_send(size: int) -> list[Job]:
        return [Job(PUBLISH, rank, 0, size) for rank in range(3)]

    rows = [
        Row(
            "total order, 1 of 3 sends 256 B at 500/s",
            [Job(PUBLISH, 1, 0, 256, rate=500)],
            LATENCY_FIGURES,
        ),
        Row("total order, 3 of 3 send 64 B", all_send(64), RATE_FIGURES),
        Row(
            "total order, 3 of 3 send 1,000 B",
            all_send(1000),
            RATE_FIGURES,
            headline="1 KB messages in total order",
        ),
    ]
    encrypted = ["rgroups-tcp-total-key", "rgroups-udp-total-key", "corosync-key"]
    return Setup([*encrypted, "rgroups-tcp-total", "corosync"], [[0], [0], [0]], rows)


WORKLOADS = {
    "throughput": [throughput()],
    "rpc": [rpc()],
    "paced": [paced()],
    "acked": [acknowledged()],
    "beside": [beside(is_slow=False)],
    "beside-slow": [beside(is_slow=True)],
    "growth": [growth(size) for size in (4, 8, 16, MAX_MEMBERS)],
    "bystander": [bystander()],
    "busy": [busy()],
    "order": [order()],
}
