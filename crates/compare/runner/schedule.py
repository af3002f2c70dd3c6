"""Runs the rows of a setup on all systems, in alternating rounds."""

import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from . import results
from .cluster import Cluster
from .measure import Figures, measure, wait_until_connected
from .sandbox import RunError
from .systems import System
from .workloads import Row, Setup

WARM_UP_SECONDS = 0.15
# The most members that start at the same time.
STARTING_MEMBERS = 64


def systems_of(setup: Setup, options: Namespace) -> list[System]:
    if options.systems:
        return options.systems
    names = list(setup.systems)
    if options.before:
        ours = [name for name in names if System(name).product == "rgroups"]
        names += [name.replace("rgroups", "before") for name in ours]
    return [System(name) for name in names]


def run_setup(setup: Setup, options: Namespace) -> Iterator[dict]:
    """Yields the result of each row. All clusters exist at once, but only one has load."""
    clusters = [Cluster(system, setup, options) for system in systems_of(setup, options)]
    try:
        with ThreadPoolExecutor(STARTING_MEMBERS // setup.size) as pool:
            list(pool.map(start, clusters))
        for row in setup.rows:
            with busy_processes(row.busy_processes):
                yield run_row(row, clusters, options)
    finally:
        for cluster in clusters:
            cluster.stop()


def start(cluster: Cluster) -> None:
    deadline = time.monotonic() + 2 * cluster.options.timeout
    try:
        cluster.start(deadline)
        wait_until_connected(cluster, deadline)
    except (RunError, OSError) as error:
        cluster.fail(f"cannot start: {error}")


def run_row(row: Row, clusters: list[Cluster], options: Namespace) -> dict:
    # A row that a link limits needs no warm-up, and a profile is to contain only measured rounds.
    if row.max_rounds != 1 and not options.wrap:
        for cluster in clusters:
            run_round(cluster, row, WARM_UP_SECONDS)
    rounds: dict[str, list[Figures]] = {cluster.system.name: [] for cluster in clusters}
    for number in range(min(options.rounds, row.max_rounds or options.rounds)):
        # Reversing the order cancels a drift of the machine's speed.
        for cluster in reversed(clusters) if number % 2 else clusters:
            if figures := run_round(cluster, row, row.seconds * options.scale):
                rounds[cluster.system.name].append(figures)
    errors = {cluster.system.name: cluster.error for cluster in clusters if cluster.error}
    return results.summarize(row, rounds, errors)


def run_round(cluster: Cluster, row: Row, seconds: float) -> Figures | None:
    """Returns `None` if the cluster has failed, in this round or earlier."""
    if cluster.error:
        return None
    try:
        return measure(cluster, row.jobs, seconds, patience=cluster.options.timeout / 2)
    except (RunError, OSError) as error:
        # Its late messages would distort the rounds of the other systems.
        cluster.fail(f"in `{row.name}`: {error}")
        return None


@contextmanager
def busy_processes(count: int) -> Iterator[None]:
    processes = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()
