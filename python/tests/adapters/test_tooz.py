"""What the suite of tooz does not cover: crashes, races, forks and configuration."""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from .processes import DEADLINE, running, wait_until

if sys.version_info < (3, 11):
    pytest.skip("this version of tooz needs Python 3.11", allow_module_level=True)

import tooz
from tooz import coordination


def start(store, member_id):
    url = f"rgroups:///{store.cluster}?timeout={DEADLINE}"
    coordinator = coordination.get_coordinator(url, member_id)
    coordinator.start()
    return coordinator


def test_a_killed_process_loses_its_group_and_lock(store):
    script = f"""
import time
from tooz import coordination

coordinator = coordination.get_coordinator("rgroups:///{store.cluster}", b"victim")
coordinator.start()
coordinator.join_group_create(b"group")
coordinator.get_lock(b"lock").acquire()
print("ready", flush=True)
time.sleep(600)
"""
    survivor = start(store, b"survivor")
    with running([sys.executable, "-c", script], {}, stdout=subprocess.PIPE) as victim:
        assert victim.stdout.readline() == "ready\n"
        assert survivor.get_members(b"group").get() == {b"victim"}
        assert not survivor.get_lock(b"lock").acquire(blocking=False)
        victim.kill()
    assert survivor.get_lock(b"lock").acquire(timeout=DEADLINE)
    wait_until(lambda: not survivor.get_members(b"group").get(), "the group is empty")


def test_a_join_and_a_deletion_never_both_succeed(store):
    joiner, deleter = start(store, b"joiner"), start(store, b"deleter")

    def succeeds(operation, group):
        try:
            operation(group).get()
        except (coordination.GroupNotCreated, coordination.GroupNotEmpty):
            return False
        return True

    with ThreadPoolExecutor(2) as threads:
        for number in range(30):
            group = b"group-%d" % number
            joiner.create_group(group).get()
            outcomes = threads.map(succeeds, [joiner.join_group, deleter.delete_group], [group] * 2)
            assert sorted(outcomes) == [False, True]


def test_updated_capabilities_stay(store):
    coordinator = start(store, b"member")
    coordinator.join_group_create(b"updated", {"version": 0})
    for version in range(1, 10):
        coordinator.update_capabilities(b"updated", {"version": version}).get()
        members = coordinator.get_members_with_capabilities(b"updated").get()
        assert members == {b"member": {"version": version}}


def test_the_coordinators_of_a_process_share_a_member(store):
    start(store, b"first")
    before = store.view().addresses
    start(store, b"second")
    assert set(store.view().addresses) <= set(before)


def test_store_id_is_passed_to_the_join(store):
    url = f"rgroups:///{store.cluster}?store_id=shop"
    with pytest.raises(tooz.ToozError, match="expected a store id"):
        coordination.get_coordinator(url, b"member").start()


def test_a_forked_child_joins_again(store):
    coordinator = start(store, b"parent")
    child = multiprocessing.get_context("fork").Process(
        target=lambda: coordinator.create_group(b"from the child").get()
    )
    child.start()
    child.join(DEADLINE)
    assert child.exitcode == 0
    assert b"from the child" in coordinator.get_groups().get()


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("rgroups://shop", "names no cluster"),
        ("rgroups:///shop?voter=3", "no option 'voter'"),
        ("rgroups:///shop?voters=many", "voters is 'many'"),
    ],
)
def test_a_bad_url_is_rejected(url, message):
    with pytest.raises(tooz.ToozError, match=message):
        coordination.get_coordinator(url, b"member")
