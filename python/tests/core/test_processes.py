"""Fork, exit, and the command."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from .support import PATIENCE, Cluster, block_until

COMMAND = str(Path(sys.executable).with_name("rgroups"))


def test_inherited_handles_raise_and_leave_the_parent_intact(cluster: Cluster) -> None:
    program = cluster.script(f"""
        import gc
        with rgroups.blocking.join(CLUSTER, **OPTIONS, **{cluster.voter!r}) as channel:
            topic, counter = channel.topic("news", int), channel.counter("ids", timeout=90)
            views, stock = channel.views(), channel.map("stock", str)
            with topic.subscribe() as messages, channel.lock("till").acquire() as guard:
                if os.fork() == 0:
                    for use in [
                        "topic.publish(1)", "topic.try_publish(1)", "topic.publish_and_wait(1)",
                        "messages.receive()", "views.receive()", "counter.increment()",
                        "stock.get('tea')", "guard.check()", "guard.release()", "channel.view()",
                        "channel.lock('other')", "channel.close()",
                        "asyncio.run(rgroups.Channel.of(channel).health())",
                    ]:
                        try:
                            eval(use)
                            say("no error from", use)
                        except rgroups.ForkError:
                            pass
                    say("open:", channel.is_open)
                    # This runs the context managers, atexit and the destructors.
                    sys.exit(0)
                say("child:", os.wait()[1])
                topic.publish(2)
                say(messages.receive(90).value, counter.increment(), guard.is_lost)
                say(len(channel.lock("till").status().holders))
    """)
    for line in ["open: False", "child: 0", "2 1 False", "1"]:
        program.expect(line)
    program.finish()


@pytest.mark.parametrize("parent_closes", [True, False])
def test_child_of_a_member_can_join(cluster: Cluster, parent_closes: bool) -> None:
    program = cluster.script(f"""
        import logging
        @rgroups.method("pid")
        async def pid(caller, _) -> int:
            await asyncio.sleep(0.01)
            return os.getpid()
        async def work(closes):
            channel = await rgroups.join(CLUSTER, **OPTIONS, serve=[pid])
            assert await channel.call(channel.address, pid, None, timeout=90) == os.getpid()
            try:
                await channel.call_any(rgroups.Method("unserved"), None, timeout=0.1)
            except rgroups.RpcTimeoutError:
                say("timers work")
            if closes:
                await channel.close(90)
        asyncio.run(work({parent_closes}))
        if os.fork() == 0:
            logged = threading.Event()
            handler = logging.Handler()
            handler.emit = lambda record: logged.set()
            logging.getLogger("rgroups").addHandler(handler)
            logging.getLogger("rgroups").setLevel(logging.INFO)
            asyncio.run(work(True))
            say("logs:", logged.wait(60))
            sys.exit(0)
        say("child:", os.wait()[1])
    """)
    for line in ["timers work", "timers work", "logs: True", "child: 0"]:
        program.expect(line)
    program.finish()


@pytest.mark.parametrize("config", [None, "udp"])
def test_child_keeps_neither_the_sockets_nor_the_directory_of_a_killed_parent(
    cluster: Cluster, config: str | None
) -> None:
    if config is not None:
        cluster.options.update(config=config, discovery=None)
    parent = cluster.script(f"""
        channel = rgroups.blocking.join(CLUSTER, **OPTIONS, **{cluster.voter!r})
        say(channel.counter("ids", timeout=90).increment())
        input()
        if os.fork() == 0:
            say("forked")
        time.sleep(600)
    """)
    parent.expect("1")
    channel = cluster.join_blocking(**cluster.voter)
    block_until(lambda: len(channel.view().members) == 2)
    assert channel.counter("ids", timeout=PATIENCE).increment() == 2
    parent.proceed()
    parent.expect("forked")
    parent.process.kill()

    # The failure timeout is longer than this wait.
    block_until(lambda: len(channel.view().members) == 1)
    assert channel.counter("ids", timeout=PATIENCE).increment() == 3


def test_exit_closes_a_channel_that_a_daemon_thread_uses(cluster: Cluster) -> None:
    channel = cluster.join_blocking(**cluster.voter)
    with channel.topic("news", int).subscribe() as messages:
        program = cluster.script("""
            channel = rgroups.blocking.join(CLUSTER, **OPTIONS, store_client=True)
            holding = threading.Event()
            def hold():
                with channel.lock("till").acquire(), channel.topic("silent").subscribe() as silent:
                    holding.set()
                    time.sleep(600)
            threading.Thread(target=hold, daemon=True).start()
            holding.wait()
            channel.topic("news").publish(1)
        """)
        program.finish()
        assert channel.lock("till").status(PATIENCE).holders == []
        block_until(lambda: len(channel.view().members) == 1)
        # A member that had not left gracefully would cause a gap between these two.
        channel.topic("news", int).publish(2)
        assert [messages.receive(PATIENCE).value for _ in range(2)] == [1, 2]


def test_exit_does_not_wait_forever_for_a_hung_handler(cluster: Cluster) -> None:
    program = cluster.script("""
        started = threading.Event()
        def hang(caller, _):
            started.set()
            time.sleep(600)
        method = rgroups.Method("hang").with_handler(hang)
        channel = rgroups.blocking.join(CLUSTER, **OPTIONS, serve=[method])
        channel.call_all(method, None, wait_for="none")
        started.wait()
    """)
    program.finish()


@pytest.mark.parametrize("start_method", ["fork", "spawn", "forkserver"])
def test_multiprocessing_workers_count_and_leave_gracefully(
    cluster: Cluster, start_method: str
) -> None:
    channel = cluster.join_blocking(**cluster.voter)
    with channel.topic("ids", int).subscribe() as messages:
        program = cluster.script(f"""
            import functools, multiprocessing
            @functools.cache
            def channel(pid):
                return rgroups.blocking.join(CLUSTER, **OPTIONS, store_client=True)
            def work(_):
                own = channel(os.getpid())
                own.topic("ids").publish(own.counter("ids", timeout=90).increment())
            if __name__ == "__main__":
                work(None)
                pool = multiprocessing.get_context({start_method!r}).Pool(3, maxtasksperchild=4)
                pool.map(work, range(19), chunksize=1)
                pool.close()
                pool.join()
        """)
        values = [messages.receive(PATIENCE).value for _ in range(20)]
        program.finish()
        block_until(lambda: len(channel.view().members) == 1)
        channel.topic("ids", int).publish(21)
        values.append(messages.receive(PATIENCE).value)
    assert sorted(values) == [*range(1, 22)]


@pytest.mark.parametrize("launcher", [[COMMAND], [sys.executable, "-m", "rgroups"]])
def test_command_uses_the_store_and_starts_copies_of_itself(
    cluster: Cluster, launcher: list[str]
) -> None:
    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [*launcher, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)

    usage = run("frobnicate")
    assert usage.returncode == 2
    assert "Usage: rgroups" in usage.stderr

    with cluster.join_blocking(**cluster.voter):
        network = ["--discovery", cluster.options["discovery"], "-D", "TCP.bind_addr=127.0.0.1"]
        job = ["sh", "-c", "echo $RGROUPS_LOCK; exit 7"]
        locked = run("lock", "run", cluster.name, "deploy", *network, "--", *job)
    assert (locked.returncode, locked.stdout) == (7, "deploy\n"), locked.stderr
