"""The servers that some systems need beside their members."""

from pathlib import Path

from .sandbox import host_address
from .systems import System

# With its default limits, NATS would refuse the largest message and drop slow subscribers.
NATS_LIMITS = """
max_payload: 60MB
max_pending: 1GB
"""

NATS_TLS = """
tls {cert_file: "cert.pem", key_file: "key.pem"}
"""

COROSYNC_CONFIG = """
totem {{
    version: 2
    cluster_name: compare
    {encryption}
}}
nodelist {{
    {nodes}
}}
system {{
    sched_rr: no
    move_to_root_cgroup: no
    state_dir: /run
    allow_knet_handle_fallback: yes
}}
resources {{
    watchdog_device: off
}}
logging {{
    to_syslog: no
    to_stderr: yes
}}
"""

COROSYNC_ENCRYPTION = """
    crypto_cipher: aes256
    crypto_hash: sha256
    keyfile: {keyfile}
"""

COROSYNC_NODE = """
    node {{
        nodeid: {number}
        name: n{number}
        ring0_addr: {address}
    }}
"""


def extra_hosts(system: System) -> int:
    """Returns the number of hosts that run only a server."""
    return 1 if system.product == "nats" else 0


def configure(system: System, members: int, config: Path) -> dict[int, list[str]]:
    """Writes the file `config`, and returns the command of the server on each host that has one."""
    if system.product == "nats":
        config.write_text(NATS_LIMITS + (NATS_TLS if system.is_encrypted else ""))
        return {members: ["nats-server", "--config", str(config)]}
    if system.product == "corosync":
        config.write_text(corosync_config(system, members))
        # Each daemon needs a /run of its own for its lock file.
        script = f"mount -t tmpfs none /run; exec corosync -f -c {config}"
        return {rank: ["unshare", "--mount", "sh", "-ec", script] for rank in range(members)}
    return {}


def corosync_config(system: System, members: int) -> str:
    encryption = ""
    if system.is_encrypted:
        encryption = COROSYNC_ENCRYPTION.format(keyfile=Path("authkey").resolve())
    nodes = [
        COROSYNC_NODE.format(number=rank + 1, address=host_address(rank)) for rank in range(members)
    ]
    return COROSYNC_CONFIG.format(encryption=encryption, nodes="".join(nodes))
