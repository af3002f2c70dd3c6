"""One round: runs the jobs of a row on one cluster, and computes the figures."""

import statistics
import time
from pathlib import Path

from .cluster import Cluster
from .member import Tally
from .sandbox import RunError
from .workloads import Job, Operation

# The time that all members get to receive their commands, in seconds.
START_DELAY = 0.02
# A publish of tonic waits for its response, so bulk data needs concurrent calls.
TONIC_PUBLISHERS = 8

Figures = dict[str, float]


class MessagesLost(RunError):
    """Operations have failed, or the subscribers did not get exactly what was published."""


def measure(cluster: Cluster, jobs: list[Job], seconds: float, patience: float) -> Figures:
    """Runs one round, until all messages have arrived or none has for `patience` seconds."""
    take_received(cluster)
    usage_before = usage(cluster)
    start = time.monotonic() + START_DELAY
    deadline = start + seconds + cluster.options.timeout
    command_ids = [start_job(cluster, job, start, seconds) for job in jobs]
    sent = {}
    expected = 0
    for job, command_id in zip(jobs, command_ids, strict=True):
        sent[job] = Tally(*cluster.members[job.rank].answer(command_id, deadline))
        if job.operation is Operation.PUBLISH:
            expected += sent[job].successes * len(cluster.setup.subscribers(job.target))
    arrived, end = wait_for_messages(cluster, expected, patience, deadline)
    used = {name: total - usage_before[name] for name, total in usage(cluster).items()}
    received = take_received(cluster)

    if failures := sum(tally.failures for tally in [*sent.values(), *received.values()]):
        raise MessagesLost(f"{failures:,} operations failed")
    if arrived != expected:
        raise MessagesLost(f"{arrived:,} of {expected:,} messages arrived")

    figures = {}
    for prefix in {job.prefix for job in jobs}:
        group = [job for job in jobs if job.prefix == prefix]
        if group[0].operation is Operation.PUBLISH:
            topics = {job.target for job in group}
            tallies = [tally for (_, topic), tally in received.items() if topic in topics]
            copies = len(cluster.setup.subscribers(group[0].target))
        else:
            tallies = [sent[job] for job in group]
            copies = 1
        # A paced publisher of tonic waits for each response, which would count as latency.
        if not (cluster.system.product == "tonic" and prefix == "topic_"):
            figures |= {prefix + name: value for name, value in latencies(tallies).items()}
        if not prefix:
            count = sum(tally.successes for tally in tallies)
            if count == 0:
                raise RunError("a round completed no operation; see --scale")
            figures |= {name: total / count for name, total in used.items()}
            figures["count"] = count
            figures["per_s"] = count / copies / (end - start)
            figures["MB_per_s"] = figures["per_s"] * group[0].size / 1e6
    return figures


def wait_until_connected(cluster: Cluster, deadline: float) -> None:
    """Publishes until nothing is lost. Subscriptions spread asynchronously in the other systems."""
    jobs = []
    for rank in range(cluster.setup.size):
        for topic in cluster.setup.published_by(rank):
            jobs.append(Job(Operation.PUBLISH, rank, topic, 64, rate=50))
    # Requests cannot be tested like that, because a lost one would block its job.
    time.sleep(0.5)
    while jobs:
        try:
            measure(cluster, jobs, seconds=0.05, patience=1)
            return
        except MessagesLost as error:
            if time.monotonic() > deadline:
                raise RunError(f"the group did not form: {error}") from error


def start_job(cluster: Cluster, job: Job, start: float, seconds: float) -> int:
    tasks = job.tasks
    if cluster.system.product == "tonic" and job.operation is Operation.PUBLISH:
        tasks = TONIC_PUBLISHERS
    interval = 1 / job.rate if job.rate else 0
    times_ns = [value * 1e9 for value in (interval, start + job.delay, start + seconds)]
    member = cluster.members[job.rank]
    return member.send(job.operation.value, job.target, job.size, tasks, *times_ns, job.spread)


def wait_for_messages(
    cluster: Cluster, expected: int, patience: float, deadline: float
) -> tuple[int, float]:
    """Returns the number of messages that have arrived, and the time of the last one."""
    arrived = 0
    last_arrival = time.monotonic()
    while arrived < expected and time.monotonic() < min(last_arrival + patience, deadline):
        time.sleep(0.001 * cluster.setup.size)
        asked = [(member, member.send("count")) for member in cluster.members]
        answer_by = time.monotonic() + cluster.options.timeout
        count = sum(member.answer(command_id, answer_by)[0] for member, command_id in asked)
        if count > arrived:
            arrived = count
            last_arrival = time.monotonic()
    return arrived, last_arrival


def take_received(cluster: Cluster) -> dict[tuple[int, int], Tally]:
    """Returns and resets the tally of each subscription, by rank and topic."""
    asked = {}
    for member, topics in zip(cluster.members, cluster.setup.subscriptions, strict=True):
        for topic in topics:
            asked[member.rank, topic] = member.send("take", topic)
    deadline = time.monotonic() + cluster.options.timeout
    return {
        (rank, topic): Tally(*cluster.members[rank].answer(command_id, deadline))
        for (rank, topic), command_id in asked.items()
    }


def latencies(tallies: list[Tally]) -> Figures:
    """Combines the latencies that several members have recorded, if they have any."""
    longest = max(tally.max_ns for tally in tallies)
    if longest == 0:
        return {}
    return {
        "p50_us": statistics.median(tally.p50_ns for tally in tallies) / 1e3,
        "p99_us": max(tally.p99_ns for tally in tallies) / 1e3,
        "max_us": longest / 1e3,
    }


def usage(cluster: Cluster) -> Figures:
    """Returns the totals whose increase is divided by the number of operations."""
    wire_bytes, packets = cluster.network.traffic()
    statistics_of_machine = Path("/proc/stat").read_text().split()
    return {
        "cpu_us": cluster.cpu_seconds() * 1e6,
        "wire_B": wire_bytes,
        "packets": packets,
        "switches": int(statistics_of_machine[statistics_of_machine.index("ctxt") + 1]),
    }
