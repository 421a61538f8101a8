"""Describes errors that the host causes, such as a resource limit, with their remedies.

Almost any line can raise one. A traceback would point at code that has no fault, so they are
reported in one line wherever errors end up: in a command, a process or a background task.
"""

import errno
import os

_REMEDIES = {
    errno.EMFILE: "raise the limit of open files (ulimit -n, or LimitNOFILE in systemd)",
    errno.ENFILE: "raise the sysctl fs.file-max",
    errno.EAGAIN: "check the limit of processes (ulimit -u, or TasksMax in systemd)",
    errno.ENOMEM: "add memory, or raise its limit (ulimit -v, or LimitAS in systemd)",
    # This limit also applies to shared memory.
    errno.EFBIG: "raise the limit of file sizes (ulimit -f, or LimitFSIZE in systemd)",
    errno.ENOSPC: "free some disk space",
    errno.EDQUOT: "free some disk space, or raise the quota",
}


def describe_shortage(error: BaseException) -> str | None:
    """Return which resource has run out, and the remedy; None for any other error."""
    match error:
        case OSError(errno=int(number)) if number in _REMEDIES:
            return f"{os.strerror(number)}: {_REMEDIES[number]}"
        case MemoryError():
            return f"out of memory: {_REMEDIES[errno.ENOMEM]}"
        case RuntimeError(args=["can't start new thread"]):
            return f"{error}: {_REMEDIES[errno.EAGAIN]}, and that of memory (ulimit -v)"
    return None


def describe_os_error(error: OSError) -> str:
    """Return the reason for an error without its number, and with a remedy if one is known."""
    return describe_shortage(error) or error.strerror or str(error) or type(error).__name__
