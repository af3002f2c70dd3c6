"""Checks the arguments that an adapter will pass to ``join``."""

from __future__ import annotations

import inspect
from collections.abc import Mapping

from .. import ConfigError, blocking


def check_join_options(adapter: str, options: Mapping[str, object]) -> None:
    """Rejects a misspelt option when the adapter is configured, rather than on its first use."""
    known = set(inspect.signature(blocking.join).parameters) - {"cluster", "serve"}
    for name in options:
        if name not in known:
            raise ConfigError(
                f"{adapter} has no option {name!r}",
                hint=f"it passes these options to rgroups.join: {', '.join(sorted(known))}",
            )
