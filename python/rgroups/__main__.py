"""The ``rgroups`` command."""

import os
import signal
import sys

from . import _native


def main() -> None:
    """Runs the command with the arguments of this process, and exits."""
    # Python's handler would only set a flag, which the command never reads.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Some subcommands start further copies of the command.
    if os.path.basename(sys.argv[0]) == "rgroups" and os.path.isfile(sys.argv[0]):
        launcher = [sys.executable, os.path.abspath(sys.argv[0])]
    else:
        launcher = [sys.executable, "-m", "rgroups"]
    sys.exit(_native.run_command(launcher, sys.argv[1:]))


if __name__ == "__main__":
    main()
