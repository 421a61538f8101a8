"""The state directory of a node: a locked folder for the state that must survive a restart.

The supervisor opens the directory, and control reads and writes it. All processes of the node
inherit the lock, so it is held until the last one exits.

No failure of the disk can stop a node. A corrupt file is renamed, and the node starts without it. A
write that fails, as on a full disk, is retried. If the folder is unusable, as on a read-only disk,
a folder in memory replaces it, with copies of the files that can still be read.

A file that merely can't be read is never renamed or overwritten. If its owner or mode is wrong, the
node refuses to start: one command repairs that, whereas a node without its state would serve drained
regions, and accept revoked tokens.

These are the main files:

    configuration         the confirmed revision, the one before it, and the candidate
    certificates, acme    automatic certificates with their keys, and an edge's account key
    dnssec-keys           the last valid key ring of each signed zone, without private keys
    last-good, server-states, leaders, serving, claims
                          the last known regions, servers, leaders, manual failbacks and claims
    overrides, alerts, dns-updates
                          overrides, alerts and silences, and dynamic records
    registry.db, discovered, scaling
                          the servers that aren't in the configuration
    metrics.db, timeline.db
                          the histories of the servers and of the cluster
    availability.db, hour-sums
                          an edge's sums for reports, and the last ones of a node that has stopped
"""

import contextlib
import errno
import fcntl
import hashlib
import json
import logging
import os
import re
import secrets
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Mapping
from mmap import mmap
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Literal, get_args

from gslb.common.events import emit
from gslb.common.host_errors import describe_os_error
from gslb.common.json_documents import JsonObject
from gslb.common.signals import Signal
from gslb.errors import ChangeRefused, StateError, StateLocked

if TYPE_CHECKING:  # the supervisor and most commands don't need asyncio
    import asyncio

    from gslb.store.write_queue import WriteQueue

INCARNATION_MAX = 2**53 - 1  # JSON has exact integers up to this
FILE_MAX_BYTES = 32 << 20
FORMAT = 1
SECRET_BYTES = 32
# A busy host takes a while to end the processes of a node whose supervisor was killed.
ENDING_S = 10.0
# How long a response of the admin API waits for the disk. Commands give up after 5 s.
RESPONSE_WAIT_MAX_S = 3.0
MEMORY = Path("/dev/shm")  # noqa: S108 - our folders in it have unpredictable names
StateFileName = Literal[
    "last-good",
    "server-states",
    "scaling",
    "discovered",
    "overrides",
    "alerts",
    "incarnation",
    "session-secret",
    "sessions",
    "dns-updates",
    "targets",
    "configuration",
    "recent-networks",
    "known-resolvers",
    "leaders",
    "serving",
    "contact",
    "certificates",
    "acme",
    "dnssec-keys",
    "claims",
    "delegations",
    "hour-sums",
]
_NODE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,199}", re.ASCII)
_SECRET = re.compile(rf"[0-9a-f]{{{2 * SECRET_BYTES}}}", re.ASCII)
# Only write access for everybody is refused. Kubernetes grants it to the group (fsGroup).
_WRITABLE_BY_ALL = 0o002
_HEADER = re.compile(rb"gslb-state (\d{1,6}) ([0-9a-f]{64})\n")

log = logging.getLogger("gslb.state")


class StateDirectory:
    """The folder in which one node keeps its state across restarts.

    The folder is `<path>/<node>`, with mode 0700, and is locked until `close`. Each kind of state
    is one JSON file with a checksum, which `save` replaces atomically and `load` reads. Neither
    method raises because of the disk.

    In control, `save` returns at once, and a thread writes the file. Whatever must not happen
    before that awaits `wait_until_saved`, or checks `pending`.

    Attributes:
        path: The folder on the disk, or the one in memory that replaces it.
        disk_path: The folder on the disk, even if it is unusable.
        lock: The descriptor of the lock file.
        unsaved: The files that can't be written, with the reasons.
        write_ended: A signal with the name of a file that `save` has written, or failed to write.
    """

    def __init__(
        self, path: Path | str, node: str, lock_of: Callable[[Path], int | None] = lambda _: None
    ) -> None:
        """Create and lock the folder.

        Args:
            path: The folder for the state of all nodes on this host.
            node: The name of this node's folder in it.
            lock_of: Returns the inherited descriptor of a folder's lock, or None.

        Raises:
            StateLocked: Another process holds the lock. The message names it.
            StateError: The name is invalid, the permissions are wrong, or no folder can be used.
        """
        if not _NODE.fullmatch(node):
            raise StateError(
                f"{node!r} can't name a state directory: "
                "set --name and --node-id to letters, digits, '.', '-' and '_'"
            )

        disk = Path(path) / node
        _check_permissions(disk)
        self.path = self.disk_path = disk
        self.unsaved: dict[str, str] = {}
        self.write_ended: Signal[[str]] = Signal()
        self._queue: WriteQueue | None = None
        # The newest content of each file until it is written, for `retry`.
        self._unsaved_content: dict[str, bytes] = {}
        # The files that `load` couldn't read. They may have state that this process lacks.
        self._unread: set[str] = set()
        self._incarnation = 0

        inherited = None
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.path.chmod(0o700)
            inherited = lock_of(self.path)
            self.lock = self._open_lock() if inherited is None else inherited
        except OSError as error:
            # A node is needed most after a failure of its disk, so carry on in memory.
            try:
                self.path = _folder_in_memory(disk)
                self.lock = self._open_lock()
            except OSError:
                raise StateError(
                    f"can't use the state directory {disk}: {describe_os_error(error)}; "
                    "repair it, or change state.directory"
                ) from error
            self._record_failure(
                str(disk),
                f"{error.strerror}; until the next start, the state is in memory: {self.path}",
            )

        try:
            _acquire(self.lock)
        except BlockingIOError as error:
            holder = _lock_holder(self.lock)
            os.close(self.lock)
            raise StateLocked(
                f"the state directory {self.path} is in use by process {holder}: "
                f"is {node} running already?"
            ) from error

        # Write the process id into the lock file, unless an inherited one already contains it. If
        # the disk is full, this fails, but the lock is still held.
        if inherited is not None:
            return
        with contextlib.suppress(OSError):
            os.ftruncate(self.lock, 0)
            os.pwrite(self.lock, b"%d\n" % os.getpid(), 0)

    def _open_lock(self) -> int:
        return os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def close(self) -> None:
        """Release the lock, unless another process of the node still holds it."""
        os.close(self.lock)

    # Incarnation

    def raise_incarnation(self, at_least: int = 0) -> int:
        """Save and return a number that is greater than all earlier ones and than `at_least`.

        Other nodes ignore heartbeats with a lower number than they have seen under this node's name.
        The saved number may be missing or too old, as after a start with a full disk, so the first
        number of a process is also greater than the Unix time.
        """
        saved = self.load("incarnation").get("incarnation")
        if type(saved) is not int or not 0 <= saved < INCARNATION_MAX:
            saved = 0
        self._incarnation = max(saved, at_least, self._incarnation or int(time.time())) + 1
        self.save("incarnation", {"incarnation": self._incarnation})
        return self._incarnation

    # Session secret

    def session_secret(self) -> bytes:
        """Return the persistent random key for session cookies, used without `secrets.cookie`."""
        text = self.load("session-secret").get("secret")
        if isinstance(text, str) and _SECRET.fullmatch(text):
            return bytes.fromhex(text)

        secret = secrets.token_bytes(SECRET_BYTES)
        self.save("session-secret", {"secret": secret.hex()})
        return secret

    # Files

    def save_in_background(self, queue_type: type[WriteQueue]) -> None:
        """From now on, `save` doesn't wait for the disk, and must be called in the event loop."""
        files_max = len(get_args(StateFileName))
        self._queue = queue_type(self._replace_if_changed, self._end_write, files_max)

    def save(self, name: StateFileName, value: Mapping[str, object]) -> None:
        """Write `value` to a file as JSON.

        If that fails, `unsaved` names the file, and `retry` tries again. A file that already has
        this content is left alone, and so is one that couldn't be read.
        """
        if name in self._unread:
            return

        # This value supersedes any earlier one that is still waiting for `retry`.
        self._unsaved_content.pop(name, None)
        try:
            body = json.dumps(dict(value), allow_nan=False, separators=(",", ":")).encode()
        except (TypeError, ValueError, RecursionError) as error:
            self._record_failure(name, f"it is not JSON: {error}")
            return

        data = b"gslb-state %d %s\n%s" % (FORMAT, hashlib.sha256(body).hexdigest().encode(), body)
        if len(data) > FILE_MAX_BYTES:
            self._record_failure(name, f"it is longer than the limit of {FILE_MAX_BYTES} bytes")
        else:
            self._begin_write(name, data)

    def pending(self, name: StateFileName) -> asyncio.Event | None:
        """Return an event for the end of the last `save` of a file; None if it has ended."""
        return None if self._queue is None else self._queue.pending(name)

    async def wait_until_saved(self, name: StateFileName) -> bool:
        """Wait for the last `save` of a file, and return whether it has succeeded."""
        if ended := self.pending(name):
            await ended.wait()
        return name not in self.unsaved

    async def wait_before_response(self, name: StateFileName) -> None:
        """Wait for the `save` of an operator's change, which is valid even if the disk is full.

        Raises:
            ChangeRefused: The write takes longer than a command waits.
        """
        if self._queue is not None and not await self._queue.ends_within(name, RESPONSE_WAIT_MAX_S):
            raise ChangeRefused(
                "the change is in effect, but the disk is slow and hasn't saved it yet: "
                "repeat it if this node restarts within a minute",
                503,
            )

    async def flush(self) -> None:
        """Wait for the last `save` of every file."""
        for name in get_args(StateFileName):
            await self.wait_until_saved(name)

    def _begin_write(self, name: str, data: bytes) -> None:
        self._unsaved_content[name] = data
        if self._queue is None:
            self._end_write(name, data, self._replace_if_changed(name, data))
        else:
            self._queue.put(name, data)

    def _end_write(self, name: str, data: bytes, error: str) -> None:
        if name in self._unsaved_content:  # otherwise `save` has refused a newer value
            self._record_result(name, error)
            if not error and self._unsaved_content[name] is data:
                del self._unsaved_content[name]
        self.write_ended.send(name)

    def _replace_if_changed(self, name: str, data: bytes) -> str:
        return "" if self._is_on_disk(name, data) else self._replace(name, data)

    def _is_on_disk(self, name: str, data: bytes) -> bool:
        # The file is read, and not remembered, because an earlier control process may have changed
        # it since the fork. After a failure, it may have the content without having been flushed.
        with contextlib.suppress(OSError), open_own(self.path / name) as file:
            return name not in self.unsaved and file.read(len(data) + 1) == data
        return False

    def retry(self) -> None:
        """Try again to write the unsaved files."""
        for name, data in tuple(self._unsaved_content.items()):
            if self._queue is None or name not in self._queue:
                self._begin_write(name, data)

    def write(self, name: str, data: bytes | mmap, modified_ns: int | None = None) -> bool:
        """Replace a file that isn't JSON, and return whether that has succeeded. This blocks."""
        error = self._replace(name, data, modified_ns)
        self._record_result(name, error)
        return not error

    def _replace(self, name: str, data: bytes | mmap, modified_ns: int | None = None) -> str:
        """Replace a file atomically, even in a crash. Return why that has failed, or ""."""
        temporary = self.path / f".{name}.new"
        try:
            # Write a temporary file, and flush it to the disk before it gets the real name.
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                if modified_ns is not None:
                    os.utime(file.fileno(), ns=(modified_ns, modified_ns))
                os.fsync(file.fileno())
            temporary.replace(self.path / name)

            # The rename is durable only once the directory has been flushed, too.
            folder = os.open(self.path, os.O_RDONLY)
            try:
                os.fsync(folder)
            finally:
                os.close(folder)
        except OSError as error:
            with contextlib.suppress(OSError):
                temporary.unlink(missing_ok=True)
            return str(error.strerror)
        return ""

    def _record_result(self, name: str, error: str) -> None:
        if error:
            self._record_failure(name, error)
        elif self.unsaved.pop(name, ""):
            text = f"{self.path / name} can be saved again"
            emit(log, "state file", name, "saved", text, level=logging.INFO)

    def _record_failure(self, name: str, reason: str) -> None:
        """Record a failure to save, and log it once."""
        if self.unsaved.get(name) != reason:
            text = f"can't save {self.path / name}: a restart would use an older one"
            emit(log, "state file", name, "unsaved", text, level=logging.ERROR, reason=reason)
        self.unsaved[name] = reason

    def load(self, name: StateFileName) -> JsonObject:
        """Return the value in a file; {} if there is none to be read. A corrupt file is renamed."""
        path = self.path / name
        try:
            with open_own(path) as file:
                return _parse(file.read(FILE_MAX_BYTES + 1))
        except FileNotFoundError:
            return {}
        except OSError as error:
            self._unread.add(name)
            reason = f"it couldn't be read ({describe_os_error(error)})"
            self._record_failure(name, f"{reason}: repair or remove it, and restart the node")
            return {}
        except (ValueError, RecursionError) as error:
            self._rename_broken(name, error)
            return {}

    def restore(self, name: StateFileName, consume: Callable[[JsonObject], object]) -> None:
        """Pass the value in a file to `consume`. If that raises, the file counts as broken."""
        try:
            consume(self.load(name))
        except (LookupError, TypeError, ValueError, ArithmeticError, AttributeError) as error:
            self._rename_broken(name, error)

    def _rename_broken(self, name: str, error: Exception) -> None:
        log.warning(
            "%s is corrupt; renaming it to %s.broken",
            self.path / name,
            name,
            extra={"reason": str(error)},
        )
        with contextlib.suppress(OSError):
            (self.path / name).replace(self.path / f"{name}.broken")


def _check_permissions(folder: Path) -> None:
    """Raise StateError if the folder has state that this user can't read or trust.

    This also keeps a node that was started with sudo from taking over the files of its usual user.
    """
    for name in ("lock", *get_args(StateFileName)):
        try:
            open_own(folder / name).close()
        except PermissionError as error:
            raise StateError(
                f"can't use {folder / name}: {error.strerror}; start the node as its usual user, "
                f"or, only if that is uid {os.geteuid()}, "
                f"run `chown -R {os.geteuid()} {folder} && chmod -R u+rwX,o-w {folder}`"
            ) from error
        except OSError:
            continue  # the file is missing, or `load` will report it


def _acquire(lock: int) -> None:
    """Lock the file, or raise OSError.

    If the holder was killed, this waits up to ENDING_S for its other processes to exit.
    """
    deadline = time.monotonic() + ENDING_S
    while True:
        try:
            return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            # If the holder is alive, the node is really running, and waiting wouldn't help.
            if Path(f"/proc/{_lock_holder(lock)}").exists() or time.monotonic() >= deadline:
                raise
        time.sleep(0.05)


def _lock_holder(lock: int) -> str:
    """Return the process id that is written in the lock file."""
    return os.pread(lock, 32, 0).decode("ascii", "replace").strip() or "unknown"


def _folder_in_memory(disk: Path) -> Path:
    """Create a folder in memory with the readable files of `disk`, or raise OSError.

    The folders of earlier starts are removed.
    """
    prefix = f"gslb-{disk.name}-"
    for old in MEMORY.glob(f"{prefix}*"):
        with contextlib.suppress(OSError), (old / "lock").open("rb") as lock:
            if old.lstat().st_uid == os.geteuid():
                # Locking fails if a running node still uses the folder, which is then kept.
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(old)

    folder = Path(tempfile.mkdtemp(prefix=prefix, dir=MEMORY))

    with contextlib.suppress(OSError):
        for path in disk.iterdir():
            with contextlib.suppress(OSError), open_own(path) as file:
                (folder / path.name).write_bytes(file.read())
    return folder


def open_own(path: Path) -> BinaryIO:
    """Open a regular file that only this user can have written.

    Raises:
        PermissionError: This user can't read the file, or another user could have written it.
        OSError: It can't be opened, or is not a regular file.
    """
    # Without O_NONBLOCK, a named pipe would block the node.
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)

    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode):
        error = OSError(errno.EINVAL, "not a regular file")
    elif status.st_uid != os.geteuid():
        error = PermissionError(errno.EPERM, f"it belongs to uid {status.st_uid}")
    elif status.st_mode & _WRITABLE_BY_ALL:
        error = PermissionError(errno.EPERM, "all users can write it")
    else:
        return os.fdopen(descriptor, "rb")
    os.close(descriptor)
    raise error


def _parse(data: bytes) -> JsonObject:
    """Parse the content of a state file. Raises ValueError or RecursionError with the reason."""
    header = _HEADER.match(data)
    if header is None or len(data) > FILE_MAX_BYTES:
        raise ValueError("not a gslb state file")
    if int(header[1]) != FORMAT:
        raise ValueError(f"format {int(header[1])}, but this version supports {FORMAT}")

    body = data[header.end() :]
    if hashlib.sha256(body).hexdigest().encode() != header[2]:
        raise ValueError("the checksum does not match")

    value = json.loads(body)
    if not isinstance(value, dict):
        raise ValueError("not an object")  # noqa: TRY004 - one type of error for all broken files
    return value
