"""Corrects the settings that a process inherits, so that no other code has to allow for them."""

import io
import os
import signal
import stat
import sys

lazy from gslb.common import node_signals, standard_error


def normalize_process() -> None:
    """Set up the standard streams, the umask and SIGCHLD. Call this before opening any file."""
    _normalize_streams()

    # gslb must be able to use the files that it creates, and distrusts those that anyone can write.
    os.umask(os.umask(0o077) & ~stat.S_IRWXU | stat.S_IWOTH)

    # If the parent has ignored this signal, the kernel discards the exit codes of our children.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def prepare_node_process() -> None:
    """Set up a process that becomes a node. Call this before the slow import of its code."""
    node_signals.defer()
    standard_error.install()


def _normalize_streams() -> None:
    # The next file or socket would get the descriptor of a closed stream, and with it our output.
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)  # the lowest free one
            os.set_inheritable(descriptor, True)
            setattr(sys, name, os.fdopen(descriptor, mode, closefd=False))

    # The locale may lack some of the characters that commands print.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")

    # A buffer would keep the lines that can't be written, as on a full disk, and the exit code would
    # then be 120.
    unbuffered = io.FileIO(sys.stderr.fileno(), "w", closefd=False)
    sys.stderr = io.TextIOWrapper(
        unbuffered, sys.stderr.encoding, "backslashreplace", write_through=True
    )
