"""Compares the CPU time per operation of rgroups with that of nats-py and redis-py.

The CPU time is that of all threads of all processes, including the server. The systems take turns
within each round, and a ratio is the median of the rounds' ratios. All systems encrypt, unless
`--unencrypted` is given. It needs Linux, openssl, nats-server and redis-server, and fails if a
ratio exceeds its limit.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import multiprocessing
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from statistics import median
from typing import NamedTuple

from systems import SYSTEMS, Secrets, Server, new_secrets
from workloads import WORKLOADS, Workload

DEADLINE = 120.0


class Sample(NamedTuple):
    """The CPU time per operation, and the median duration of one, in microseconds."""

    cpu: float
    latency: float | None


def cpu_seconds(pid: int) -> float:
    # This is the clock that `clock_getcpuclockid` returns on Linux.
    return time.clock_gettime((~pid << 3) | 2)


async def work(
    system: str, server: Server, workload: Workload, index: int, pipe: Connection
) -> None:
    """Runs one process. It performs a step for each number that it receives, until 0."""
    async with SYSTEMS[system].connect(server, workload.processes) as client:
        step = await workload.prepare(client, index, workload.processes)
        pipe.send(None)
        while count := await asyncio.to_thread(pipe.recv):
            durations = await step(count)
            pipe.send(median(durations) if durations else None)


def run_worker(use_uvloop: bool, *arguments: object) -> None:
    logging.getLogger("rgroups").setLevel(logging.ERROR)
    if use_uvloop:
        import uvloop

        uvloop.run(work(*arguments))
    else:
        asyncio.run(work(*arguments))


class Deployment:
    """The processes that run one workload on one system."""

    def __init__(self, system: str, server: Server, workload: Workload, use_uvloop: bool) -> None:
        self._pipes: list[Connection] = []
        self._processes = []
        self._pids = [] if server.pid is None else [server.pid]
        context = multiprocessing.get_context("fork")
        for index in range(workload.processes):
            pipe, other_end = context.Pipe()
            arguments = (use_uvloop, system, server, workload, index, other_end)
            process = context.Process(target=run_worker, args=arguments, daemon=True)
            process.start()
            other_end.close()
            self._pipes.append(pipe)
            self._processes.append(process)
            self._pids.append(process.pid)
        self._collect()

    def measure(self, count: int) -> Sample:
        before = sum(map(cpu_seconds, self._pids))
        for pipe in self._pipes:
            pipe.send(count)
        latency = self._collect()[0]
        cpu = sum(map(cpu_seconds, self._pids)) - before
        return Sample(cpu / count * 1e6, None if latency is None else latency * 1e6)

    def close(self) -> None:
        for pipe in self._pipes:
            pipe.send(0)
        for process in self._processes:
            process.join(DEADLINE)

    def _collect(self) -> list[float | None]:
        replies = []
        for pipe in self._pipes:
            if not pipe.poll(DEADLINE):
                raise TimeoutError("a process of the benchmark did not finish its step")
            replies.append(pipe.recv())
        return replies


@contextlib.contextmanager
def deploy(
    system: str, workload: Workload, secrets: Secrets | None, use_uvloop: bool
) -> Iterator[Deployment]:
    with SYSTEMS[system].server(secrets) as server:
        deployment = Deployment(system, server, workload, use_uvloop)
        yield deployment
        deployment.close()


def measure(
    workload: Workload, rounds: int, is_encrypted: bool, use_uvloop: bool
) -> dict[str, list[Sample]]:
    with contextlib.ExitStack() as stack:
        secrets = stack.enter_context(new_secrets()) if is_encrypted else None
        deployments = {
            system: stack.enter_context(deploy(system, workload, secrets, use_uvloop))
            for system in ["rgroups", *workload.limits]
        }
        samples: dict[str, list[Sample]] = {system: [] for system in deployments}
        for deployment in deployments.values():
            # This warms up caches and opens connections.
            deployment.measure(workload.operations // 4)
        for _ in range(rounds):
            for system, deployment in deployments.items():
                samples[system].append(deployment.measure(workload.operations))
        return samples


def report(title: str, figures: dict[str, list[float]], limits: dict[str, float]) -> bool:
    """Prints a row, and returns whether its ratios are within `limits`."""
    own = figures.pop("rgroups")
    cells = [f"{title}: rgroups {median(own):.1f} µs"]
    is_within_limits = True
    for system, others in figures.items():
        ratios = [mine / other for mine, other in zip(own, others, strict=True)]
        ratio = median(ratios)
        cell = f"  {system} {median(others):.1f} µs, ratio {ratio:.2f}"
        cell += f" ({min(ratios):.2f} to {max(ratios):.2f})"
        if system in limits:
            cell += f", {'within' if ratio <= limits[system] else 'ABOVE'} {limits[system]}"
            is_within_limits &= ratio <= limits[system]
        cells.append(cell)
    print("\n".join(cells), flush=True)
    return is_within_limits


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=WORKLOADS, help="a workload to run")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--uvloop", action="store_true", help="use uvloop for all systems")
    parser.add_argument("--unencrypted", action="store_true", help="use neither a key nor TLS")
    arguments = parser.parse_args()

    is_within_limits = True
    for name in arguments.only or WORKLOADS:
        workload = WORKLOADS[name]
        samples = measure(workload, arguments.rounds, not arguments.unencrypted, arguments.uvloop)
        cpu = {system: [each.cpu for each in rounds] for system, rounds in samples.items()}
        is_met = report(f"{workload.title}, CPU time", cpu, workload.limits)
        is_within_limits &= is_met or workload.is_goal
        if samples["rgroups"][0].latency is not None:
            latency = {
                system: [each.latency for each in rounds] for system, rounds in samples.items()
            }
            report(f"{workload.title}, latency", latency, {})
    if not is_within_limits:
        raise SystemExit("error: a ratio is above its limit")


if __name__ == "__main__":
    main()
