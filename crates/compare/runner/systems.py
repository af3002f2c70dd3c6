"""The systems under test."""

from dataclasses import dataclass

PRODUCTS = {
    "rgroups": "rgroups",
    # Another build of the rgroups member, which `--before` names.
    "before": "earlier rgroups",
    "zenoh": "zenoh",
    "nats": "NATS",
    "dds": "Cyclone DDS",
    "tonic": "tonic",
    "corosync": "Corosync",
}

OPTIONS = {
    "rgroups": {"udp", "tcp", "key", "total", "broadcast"},
    "before": {"udp", "tcp", "key", "total", "broadcast"},
    "zenoh": {"tls", "flat"},
    "nats": {"tls", "asap"},
    "dds": set(),
    "tonic": {"tls"},
    "corosync": {"key"},
}


@dataclass(frozen=True)
class System:
    """A product with options. Its name joins them with hyphens, as in `rgroups-tcp-key`."""

    name: str

    def __post_init__(self) -> None:
        if self.product not in PRODUCTS:
            raise ValueError(f"unknown system {self.name!r}; expected one of {', '.join(PRODUCTS)}")
        known = OPTIONS[self.product]
        if unknown := self.options - known:
            raise ValueError(
                f"unknown option {min(unknown)!r} in {self.name!r}; "
                f"{self.product} has: {', '.join(sorted(known)) or 'none'}"
            )

    @property
    def product(self) -> str:
        return self.name.split("-")[0]

    @property
    def options(self) -> set[str]:
        return set(self.name.split("-")[1:])

    @property
    def is_encrypted(self) -> bool:
        return "key" in self.options or "tls" in self.options

    @property
    def is_peer(self) -> bool:
        """Whether it is one of the systems that rgroups is compared with."""
        return self.product not in ("rgroups", "before")
