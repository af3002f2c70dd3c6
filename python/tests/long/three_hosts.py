"""Runs three hosts with eight gunicorn workers each through recycling, reloads and crashes.

Each host is a network namespace. The script needs Linux, iproute2 and user namespaces, and takes
about four minutes. It keeps its records if it fails.
"""

from __future__ import annotations

import asyncio
import copy
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
from history import TRANSIT_LIMIT, History, Increment, read_workers

HOSTS = 3
WORKERS = 8
MAX_REQUESTS = 25
CLIENTS_PER_HOST = 2
REQUEST_INTERVAL = 0.25
DEADLINE = 240.0


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


async def wait_until(condition: Callable[[], Awaitable[bool]], what: str) -> None:
    began = time.monotonic()
    while not await condition():
        if time.monotonic() - began > DEADLINE:
            raise SystemExit(f"error: timed out waiting until {what}")
        await asyncio.sleep(1)
    print(f"  {what} after {time.monotonic() - began:.1f} s", flush=True)


class Host:
    """A network namespace on the bridge, with its own data directory and gunicorn."""

    def __init__(self, number: int, directory: Path) -> None:
        self.name = f"host{number}"
        self._directory = directory
        self._socket = directory / f"{self.name}.sock"
        self._create_namespace(f"10.85.0.{number}")
        connector = aiohttp.UnixConnector(str(self._socket), force_close=True)
        self.http = aiohttp.ClientSession("http://host", connector=connector)

    def _create_namespace(self, address: str) -> None:
        holder = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE
        )
        holder.stdout.readline()
        self._enter = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        run("ip", "link", "add", self.name, "type", "veth", "peer", "eth0", "netns", holder.pid)
        run("ip", "link", "set", self.name, "master", "bridge0", "up")
        run(*self._enter, "ip", "address", "add", f"{address}/24", "dev", "eth0")
        run(*self._enter, "ip", "link", "set", "lo", "up")
        run(*self._enter, "ip", "link", "set", "eth0", "up")
        run(*self._enter, "ip", "route", "add", "default", "dev", "eth0")

    def start(self) -> None:
        command = [*self._enter, sys.executable, "-m", "gunicorn", "app:app", "--preload"]
        command += [f"--chdir={Path(__file__).parent}", f"--bind=unix:{self._socket}"]
        command += ["--worker-class=uvicorn_worker.UvicornWorker", f"--workers={WORKERS}"]
        command += [f"--max-requests={MAX_REQUESTS}", "--timeout=120", "--no-control-socket"]
        environment = {
            **os.environ,
            "HOST": self.name,
            "DATA_DIR": str(self._directory / f"{self.name}.data"),
            "RECORDS": str(self._directory),
            "RGROUPS_KEY_FILE": str(self._directory / "cluster.key"),
        }
        with (self._directory / f"{self.name}.log").open("a") as log:
            self.gunicorn = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def kill_workers(self) -> None:
        pid = self.gunicorn.pid
        for worker in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            try:
                os.kill(int(worker), signal.SIGKILL)
            except ProcessLookupError:
                pass


class Test:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.hosts = [Host(number, directory) for number in range(1, HOSTS + 1)]
        self.increments: list[Increment] = []
        self.successes: Counter[str] = Counter()
        self.failures: Counter[str] = Counter()

    def history(self) -> History:
        return History(self.increments, read_workers(self.directory))

    async def send_requests(self, host: Host) -> None:
        while True:
            began = time.monotonic()
            try:
                async with host.http.post("/next") as response:
                    if response.status == 200:
                        value = await response.json()
                        self.increments.append(Increment(began, time.monotonic(), value))
                        self.successes[host.name] += 1
                    else:
                        self.failures[await response.text()] += 1
            except aiohttp.ClientError as error:
                self.failures[type(error).__name__] += 1
            await asyncio.sleep(REQUEST_INTERVAL)

    async def view(self, host: Host) -> list[str]:
        try:
            async with host.http.get("/workers") as response:
                return await response.json()
        except aiohttp.ClientError:
            return []

    async def expect_progress(self, requests: int) -> None:
        """Waits until the counter advances on every host, and the job runs."""
        began, before = time.monotonic(), self.successes.copy()

        async def has_counted() -> bool:
            return all(
                self.successes[host.name] >= before[host.name] + requests for host in self.hosts
            )

        async def has_job() -> bool:
            return any(step["time"] > began for step in self.history().events("job"))

        await wait_until(has_counted, f"each host has counted {requests} times")
        began = time.monotonic()
        await wait_until(has_job, "the job runs")

    async def expect_one_group(self) -> None:
        async def is_complete() -> bool:
            views = [await self.view(host) for host in self.hosts]
            return len(views[0]) == HOSTS * WORKERS and all(view == views[0] for view in views)

        await wait_until(is_complete, f"{HOSTS * WORKERS} workers are in one view")

    def leading_host(self) -> Host:
        step = max(self.history().events("job"), key=lambda step: step["time"])
        return next(host for host in self.hosts if host.name == step["host"])

    async def run(self) -> History:
        print("start", flush=True)
        for host in self.hosts:
            host.start()
        clients = [
            asyncio.create_task(self.send_requests(host)) for host in self.hosts * CLIENTS_PER_HOST
        ]
        await self.expect_one_group()

        print(f"--max-requests {MAX_REQUESTS}", flush=True)
        await self.expect_progress(WORKERS * MAX_REQUESTS * 3 // 2)

        print("SIGHUP on one host", flush=True)
        self.leading_host().gunicorn.send_signal(signal.SIGHUP)
        await self.expect_progress(80)

        print("SIGHUP on all hosts", flush=True)
        for host in self.hosts:
            host.gunicorn.send_signal(signal.SIGHUP)
        await self.expect_progress(80)

        for _ in range(2):
            victim = self.leading_host()
            print(f"kill -9 of the workers of {victim.name}, which runs the job", flush=True)
            victim.kill_workers()
            await self.expect_progress(80)

        print("end", flush=True)
        for client in clients:
            client.cancel()
        await self.expect_one_group()
        # The last messages become due.
        await asyncio.sleep(TRANSIT_LIMIT)
        for host in self.hosts:
            await host.http.close()
            host.gunicorn.terminate()
        for host in self.hosts:
            host.gunicorn.wait(DEADLINE)
        return self.history()


def check_the_checks(history: History) -> None:
    """Plants one fault of each kind in the real history. Each must be reported."""

    def expect(faulty: History, report: str) -> None:
        if not any(report in violation for violation in faulty.violations()):
            raise SystemExit(f"error: the checks did not report a planted fault: {report}")

    expect(History(history.increments + history.increments[:1], history.workers), "repeated")

    faulty = copy.deepcopy(history)
    steps = sorted(faulty.events("job"), key=lambda step: step["time"])
    steps[0]["time"] = steps[-1]["time"] + 1
    expect(faulty, "twice at once")

    faulty = copy.deepcopy(history)
    gapless = [
        events
        for events in faulty.workers.values()
        if all(event["event"] != "gap" for event in events)
    ]
    events = max(gapless, key=len)
    second = next(event for event in events if event.get("number") == 2 and "member" in event)
    events.remove(second)
    expect(faulty, "missed without a gap")


def report(test: Test, history: History) -> None:
    slowest = max(increment.ended - increment.began for increment in history.increments)
    terms = {step["term"] for step in history.events("job")}
    gaps = Counter(gap["kind"] for gap in history.events("gap"))
    print(f"workers: {len(history.workers)}")
    print(f"increments: {len(history.increments)}, the slowest in {slowest:.1f} s")
    print(f"failed requests: {dict(test.failures)}")
    print(f"terms of the job: {len(terms)}")
    print(f"messages: {len(history.events('published'))} published, ", end="")
    print(f"{len(history.events('received'))} received, gaps: {dict(gaps)}")


async def main() -> None:
    directory = Path(tempfile.mkdtemp(prefix="three-hosts-"))
    print(f"the records are in {directory}", flush=True)
    run(sys.executable, "-m", "rgroups", "keygen", directory / "cluster.key")
    run("ip", "link", "add", "bridge0", "up", "type", "bridge", "mcast_snooping", "0")

    test = Test(directory)
    history = await test.run()
    report(test, history)
    if violations := history.violations():
        raise SystemExit("\n".join([f"error: {len(violations)} violations", *violations[:50]]))
    check_the_checks(history)
    shutil.rmtree(directory)
    print("passed")


if __name__ == "__main__":
    if os.getpid() != 1:
        # When this process ends, the kernel removes its namespaces and all processes in them.
        isolate = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*isolate, sys.executable, *sys.argv])
    asyncio.run(main())
