"""The command line."""

import argparse
import math
from pathlib import Path

from .systems import System
from .workloads import WORKLOADS

DESCRIPTION = """\
Runs rgroups and other messaging systems side by side, with a network namespace for each member.
Needs root and an idle machine. A ratio above 1 means that rgroups is better than the best other
system that is encrypted, or unencrypted, like it.
"""

EPILOG = """\
examples:
  .ci/compare rpc --systems rgroups-tcp-key,tonic-tls
  .ci/compare --json > results.json
  .ci/compare --load results.json --markdown

exit codes: 0 success, 1 rgroups lost a message or failed a row, 2 the comparison could not run.
Speed and the failures of other systems do not affect the exit code.
"""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog=".ci/compare",
        description=DESCRIPTION,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("workloads", nargs="*", metavar="WORKLOAD", help=f"{', '.join(WORKLOADS)} (default: all)")
    add("--rows", default="", metavar="TEXT", help="run only the rows whose name contains TEXT")
    add("--systems", type=systems, metavar="NAME,...", help="replace the workloads' own systems")
    add("--rounds", type=count, default=3, metavar="N", help="measured rounds per row (default: 3)")
    add("--scale", type=positive, default=1, metavar="X", help="multiply the length of each round")
    add(
        "--timeout",
        type=positive,
        default=15,
        metavar="SECONDS",
        help="the longest wait for a member (default: 15)",
    )
    add(
        "-D",
        "--define",
        action="append",
        default=[],
        metavar="PROTOCOL.attribute=value",
        help="change a setting of rgroups",
    )
    add(
        "--before",
        type=absolute,
        metavar="PROGRAM",
        help="also run this earlier build of compare-rgroups, as the systems `before-*`",
    )
    add(
        "--wrap",
        default="",
        metavar="COMMAND",
        help="run each member under a profiler; {system} and {rank} are replaced",
    )
    add("--load", type=Path, metavar="FILE", help="print the results of an earlier --json instead")
    add("--programs", type=absolute, default=absolute("."), help=argparse.SUPPRESS)
    formats = parser.add_mutually_exclusive_group()
    formats.add_argument("--json", action="store_true", help="print every figure of every round")
    formats.add_argument("--markdown", action="store_true", help="print the documentation's tables")

    options = parser.parse_args()
    for workload in options.workloads:
        if workload not in WORKLOADS:
            parser.error(f"unknown workload {workload!r}; expected one of {', '.join(WORKLOADS)}")
    if not options.before and any(system.product == "before" for system in options.systems or []):
        parser.error("the systems `before-*` need --before")
    return options


def systems(text: str) -> list[System]:
    try:
        return [System(name) for name in dict.fromkeys(text.split(","))]
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def count(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 100")
    return int(text)


def positive(text: str) -> float:
    value = float(text)
    if not math.isfinite(value) or value <= 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return value


def absolute(text: str) -> Path:
    return Path(text).resolve()
