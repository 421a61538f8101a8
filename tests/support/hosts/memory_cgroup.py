"""A control group that limits the memory of some processes, including their page cache, and gives them no swap.

It needs cgroup v1. In version 2, a group that has processes can't pass the memory controller on, so the limit would
require changes to groups that aren't ours.
"""

import os
from dataclasses import dataclass
from pathlib import Path


def own_memory_cgroup() -> Path | None:
    """The folder of this process in the memory hierarchy of cgroup v1, if it may create groups there."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        folder = Path("/sys/fs/cgroup/memory", path.lstrip("/"))
        if controllers == "memory" and os.access(folder, os.W_OK):
            return folder
    return None


@dataclass(frozen=True)
class MemoryUsage:
    """What a group uses now, and what has happened since it was created.

    Attributes:
        anonymous_bytes: What can't be reclaimed without swap, including shared memory and tmpfs.
        major_faults: How often a process has waited for the disk, to get a page of a program or a mapped file.
        kills: The processes that the kernel has killed for lack of memory.
    """

    anonymous_bytes: int
    major_faults: int
    kills: int


class MemoryCgroup:
    """A group below that of this process. It exists between `create` and `remove`."""

    def __init__(self, name: str, limit_bytes: int) -> None:
        parent = own_memory_cgroup()
        assert parent is not None, "a memory limit needs root and cgroup v1"
        self.folder = parent / name
        self.limit_bytes = limit_bytes

    def create(self) -> None:
        self.folder.mkdir()
        (self.folder / "memory.limit_in_bytes").write_text(str(self.limit_bytes))
        (self.folder / "memory.swappiness").write_text("0")

    def remove(self) -> None:
        self.folder.rmdir()

    def usage(self) -> MemoryUsage:
        text = "".join(
            (self.folder / f"memory.{name}").read_text() for name in ("stat", "oom_control")
        )
        values = {key: int(value) for key, value in map(str.split, text.splitlines())}
        return MemoryUsage(
            values["rss"] + values["shmem"], values["pgmajfault"], values["oom_kill"]
        )
