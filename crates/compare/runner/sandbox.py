"""Confines a run, so that its processes, links and files disappear however it ends."""

import base64
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from .workloads import MAX_MEMBERS

# Set in the environment of the runner that is inside the sandbox.
MARKER = "COMPARE_SANDBOX"


class RunError(Exception):
    """A system could not be started or measured."""


def run(*command: str, stdin: str = "") -> str:
    """Runs a short command, and returns its output."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RunError(f"cannot run `{command[0]}`: {error}") from error
    if done.returncode != 0:
        raise RunError(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
    return done.stdout


def host_address(rank: int) -> str:
    return f"10.88.0.{rank + 1}"


def enter() -> None:
    """Runs this program again in new network, mount and PID namespaces, and returns only there.

    The second runner is their first process, so the kernel kills all others when it exits. It is
    killed itself when the first runner ends, for whatever reason.
    """
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    if MARKER not in os.environ:
        # `unshare` ignores SIGINT and SIGTERM, so it cannot replace this process.
        command = ["setpriv", "--pdeathsig", "KILL", "unshare", "--kill-child"]
        command += ["--net", "--mount", "--pid", "--mount-proc", sys.executable, *sys.orig_argv[1:]]
        sys.exit(subprocess.call(command, env=os.environ | {MARKER: "1"}))

    # Neither the firewall nor IPv6 autoconfiguration is to add work or packets.
    change_setting("bridge/bridge-nf-call-iptables", "0")
    change_setting("ipv6/conf/default/disable_ipv6", "1")
    for directory in ("/run", "/dev/shm"):
        run("mount", "-t", "tmpfs", "none", directory)
    # The first call prepares /run/netns, which concurrent calls would race to do.
    run("ip", "netns", "add", "first")
    os.umask(0o077)
    os.chdir(tempfile.mkdtemp(dir="/dev/shm"))
    create_keys()


def change_setting(name: str, value: str) -> None:
    """Changes a setting of this network namespace, if the kernel has it."""
    path = Path("/proc/sys/net", name)
    if path.exists():
        path.write_text(value)


def create_keys() -> None:
    """Writes the keys of rgroups and Corosync, and one certificate for all hosts."""
    Path("cluster.key").write_bytes(base64.b64encode(os.urandom(32)) + b"\n")
    Path("authkey").write_bytes(os.urandom(256))
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split()
    run(*request, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem")
    # One more host runs the NATS server.
    names = ",".join(f"IP:{host_address(rank)}" for rank in range(MAX_MEMBERS + 1))
    run(
        *request,
        *("-subj", "/CN=member", "-keyout", "key.pem", "-out", "cert.pem"),
        *("-CA", "ca.pem", "-CAkey", "ca.key"),
        *("-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}"),
    )
