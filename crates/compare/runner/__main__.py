"""Runs the comparison. `.ci/compare` builds the members, and then starts this program."""

import dataclasses
import json
import os
import platform
import re
import sys
import time
from argparse import Namespace
from pathlib import Path

from . import sandbox, tables
from .cluster import program
from .options import parse
from .sandbox import RunError
from .schedule import run_setup, systems_of
from .systems import System
from .workloads import WORKLOADS, Setup

SCHEMA = 1


def log(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def select_setups(options: Namespace) -> list[tuple[str, Setup]]:
    """Returns the setups that have a selected row, each with the name of its workload."""
    selected = []
    for workload in options.workloads or WORKLOADS:
        for setup in WORKLOADS[workload]:
            if rows := [row for row in setup.rows if options.rows in row.name]:
                selected.append((workload, dataclasses.replace(setup, rows=rows)))
    if not selected:
        raise RunError(f"no row has {options.rows!r} in its name")
    return selected


def describe_machine() -> dict:
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "cpus": len(os.sched_getaffinity(0)),
        "model": model[1] if model else platform.machine(),
        "kernel": platform.release().split("-")[0],
        "load": os.getloadavg()[0],
        # This limits the receive buffers of rgroups on UDP, Cyclone DDS and Corosync.
        "rmem_max": int(Path("/proc/sys/net/core/rmem_max").read_text()),
    }


def compare(options: Namespace) -> dict:
    """Runs the selected rows, and prints each as text when it is complete."""
    setups = select_setups(options)
    for _, setup in setups:
        for system in systems_of(setup, options):
            path = program(system, options)
            if not os.access(path, os.X_OK):
                raise RunError(f"cannot run {system.name}: {path} is not an executable file")
    if os.geteuid() != 0:
        raise RunError("cannot create network namespaces without root")
    sandbox.enter()

    run = {
        "schema": SCHEMA,
        "machine": describe_machine(),
        "rounds": options.rounds,
        "scale": options.scale,
        "define": options.define,
        "rows": [],
    }
    text_output = sys.stderr if options.json or options.markdown else sys.stdout
    began = time.monotonic()
    for index, (workload, setup) in enumerate(setups, 1):
        elapsed = time.monotonic() - began
        log(f"[{index}/{len(setups)}] {workload}, {setup.size} members ({elapsed:.0f} s)")
        for row in run_setup(setup, options):
            run["rows"].append(row)
            print(tables.text(row), file=text_output, flush=True)
    log(f"finished after {time.monotonic() - began:.0f} s")
    return run


def load(path: Path) -> dict:
    try:
        run = json.loads(path.read_text())
    except (OSError, ValueError) as error:
        raise RunError(f"cannot load {path}: {error}") from error
    if not isinstance(run, dict) or run.get("schema") != SCHEMA or "machine" not in run:
        raise RunError(f"cannot load {path}: it is not a result of `.ci/compare --json`")
    return run


def main() -> int:
    options = parse()
    try:
        run = load(options.load) if options.load else compare(options)
    except RunError as error:
        log(f"error: {error}")
        return 2

    if options.json:
        print(json.dumps(run))
    elif options.markdown:
        print(tables.markdown(run))
    else:
        if options.load:
            print("\n".join(map(tables.text, run["rows"])))
        print(tables.conditions(run))

    exit_code = 0
    for row in run["rows"]:
        for name, result in row["systems"].items():
            if "error" in result:
                log(f"{name} has no result for `{row['name']}`: {result['error']}")
                if System(name).product == "rgroups":
                    exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
