"""The bridge between Rust futures and each way in which Python waits."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import uvloop

import rgroups

from .support import PATIENCE, Cluster, block_until

ECHO = rgroups.Method("echo", int, int).with_handler(lambda caller, number: number)


class LoopWithoutAddReader(asyncio.SelectorEventLoop):
    """Has the limitation of the default loop of Windows."""

    def add_reader(self, *arguments: Any) -> None:  # type: ignore[override]
        raise NotImplementedError


@pytest.mark.parametrize(
    "new_loop", [asyncio.new_event_loop, uvloop.new_event_loop, LoopWithoutAddReader]
)
def test_channel_works_on_a_new_loop_for_each_call_without_leaking_descriptors(
    cluster: Cluster, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    channel = rgroups.Channel.of(cluster.join_blocking(serve=[ECHO]))

    async def call(number: int) -> int:
        result = await channel.call_any(ECHO, number, timeout=PATIENCE)
        # `asyncio.run` does the same.
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)
        return result

    before = len(os.listdir("/dev/fd"))
    for number in range(100):
        loop = new_loop()
        assert loop.run_until_complete(call(number)) == number
        loop.close()
    assert len(os.listdir("/dev/fd")) < before + 50


def test_threads_and_loops_share_a_channel(cluster: Cluster) -> None:
    channel = cluster.join_blocking(serve=[ECHO])

    def call(number: int) -> int:
        if number % 2:
            return channel.call_any(ECHO, number, timeout=PATIENCE)
        return asyncio.run(rgroups.Channel.of(channel).call_any(ECHO, number, timeout=PATIENCE))

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(call, range(500))) == [*range(500)]


async def test_task_whose_operations_never_wait_lets_others_run(cluster: Cluster) -> None:
    topic = (await cluster.join()).topic("void", int)
    other = asyncio.create_task(asyncio.sleep(0))
    for number in range(600):
        await topic.publish(number)
    assert other.done()


def test_holding_the_gil_for_15_seconds_excludes_nobody(cluster: Cluster) -> None:
    del cluster.options["failure_timeout"]
    channel = cluster.join_blocking()
    hog = cluster.script("""
        import ctypes
        async def main():
            async with rgroups.join(CLUSTER, **OPTIONS) as channel:
                async with channel.topic("news", int).subscribe() as messages:
                    # The messages that arrive meanwhile wake this read.
                    reading = asyncio.create_task(messages.receive())
                    await asyncio.sleep(0.1)
                    say("hogging")
                    ctypes.PyDLL(None).sleep(15)
                    say((await reading).value)
                    await asyncio.to_thread(input)
        asyncio.run(main())
    """)
    hog.expect("hogging")
    view = channel.view()
    assert len(view.members) == 2
    channel.topic("news", int).publish(7)
    hog.expect("7")
    assert channel.view().id == view.id
    hog.proceed()
    hog.finish()


def test_ctrl_c_interrupts_every_blocking_wait(cluster: Cluster) -> None:
    waits = {
        "receive": "messages.receive()",
        "iterate": "next(iter(messages))",
        "views": "list(channel.views())",
        "publish_and_wait": "stuck.publish_and_wait(b'', timeout=600)",
        "publish": "[stuck.publish(bytes(100_000)) for _ in range(1000)]",
        "call": "channel.call(channel.address, hang, None, timeout=600)",
        "call_any": "channel.call_any(rgroups.Method('unserved'), None, timeout=600)",
        "lock": "channel.lock('till').acquire()",
        "campaign": "channel.election('cron').campaign()",
        "counter": "channel.counter('ids', timeout=600).increment()",
        "map": "channel.map('stock', str, timeout=600).get('tea')",
        "join": "rgroups.blocking.join(CLUSTER, **alone)",
        "close": "channel.close(600)",
    }
    program = cluster.script(f"""
        import signal
        # A shell that runs the tests in the background makes them ignore the signal.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        hang = rgroups.Method("hang").with_handler(lambda caller, _: threading.Event().wait())
        slow = {{"PING.join_wait": "600s", "GMS.join_timeout": "600s"}}
        alone = dict(config="udp", bind_addr="127.0.0.1", settings=slow)
        store = dict(voters=3, data_dir={str(cluster.directory / "store")!r})
        channel = rgroups.blocking.join(CLUSTER, **OPTIONS, **store, serve=[hang])
        stuck = channel.topic("stuck", bytes)
        with stuck.subscribe(), channel.topic("silent").subscribe() as messages:
            for name, wait in {waits!r}.items():
                try:
                    say(name)
                    eval(wait)
                except KeyboardInterrupt:
                    say("interrupted")
        os._exit(0)
    """)
    for name in waits:
        program.expect(name)
        time.sleep(0.3)
        program.process.send_signal(signal.SIGINT)
        program.expect("interrupted")


def test_ctrl_c_ends_an_asyncio_program_which_then_leaves_gracefully(cluster: Cluster) -> None:
    channel = cluster.join_blocking()
    with channel.topic("news", int).subscribe() as messages:
        program = cluster.script("""
            import signal
            signal.signal(signal.SIGINT, signal.default_int_handler)
            async def main():
                async with rgroups.join(CLUSTER, **OPTIONS) as channel:
                    async with channel.topic("silent").subscribe() as messages:
                        await channel.topic("news").publish(1)
                        await messages.receive()
            try:
                asyncio.run(main())
            except KeyboardInterrupt:
                say("interrupted")
        """)
        assert messages.receive(PATIENCE).value == 1
        program.process.send_signal(signal.SIGINT)
        program.expect("interrupted")
        block_until(lambda: len(channel.view().members) == 1)
        channel.topic("news", int).publish(2)
        assert messages.receive(PATIENCE).value == 2


@pytest.mark.parametrize("is_patched_first", [True, False])
def test_greenlets_wait_concurrently_under_gevent(cluster: Cluster, is_patched_first: bool) -> None:
    patch = "from gevent import monkey; monkey.patch_all()\n"
    program = cluster.script(
        """
        import gevent
        def double(caller, number):
            gevent.sleep(0.01)
            return 2 * number
        method = rgroups.Method("double", int, int).with_handler(double)
        with rgroups.blocking.join(CLUSTER, **OPTIONS, serve=[method]) as channel:
            def read(number):
                with channel.topic(f"news/{number}", int).subscribe() as messages:
                    subscribed.append(number)
                    return channel.call_any(method, messages.receive().value, timeout=90)
            subscribed = []
            readers = [gevent.spawn(read, number) for number in range(50)]
            while len(subscribed) < 50:
                gevent.sleep(0.01)
            for number in range(50):
                channel.topic(f"news/{number}", int).publish(number)
            say(sum(reader.get() for reader in readers))
        """,
        first=patch if is_patched_first else f"import rgroups.blocking\n{patch}",
    )
    program.expect("2450")
    program.finish()


def test_blocking_wait_works_with_descriptors_above_1023(cluster: Cluster) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    program = cluster.script(f"""
        import resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (2048, {limit}))
        files = [open(os.devnull) for _ in range(1100)]
        with rgroups.blocking.join(CLUSTER, **OPTIONS) as channel:
            say(channel.health().is_ready)
    """)
    program.expect("True")
