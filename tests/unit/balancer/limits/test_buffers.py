"""The limits of the memory and the disk space for bodies."""

import pytest

from gslb.balancer.limits.buffers import BufferMemory, DiskQuota
from gslb.model import BuiltinLimit

MIB = 1 << 20


def test_bodies_leave_the_memory_before_it_is_scarce():
    memory = BufferMemory()
    assert memory.spool_bytes_max == MIB
    memory.buffered_bytes = memory.limit_bytes // 4
    assert (memory.spool_bytes_max, memory.is_scarce) == (0, False)


def test_bytes_in_transit_count_towards_the_buffer_memory_limit():
    memory = BufferMemory()
    memory.transit_bytes = memory.limit_bytes
    assert memory.is_exhausted


def fill(quota: DiskQuota, client: bytes) -> int:
    """Takes all that a client may have, and returns that in MiB."""
    taken = 0
    while quota.refusing_limit(client, 0) is None:
        quota.charge(client, MIB)
        taken += 1
    return taken


def test_one_client_gets_most_of_the_disk_and_leaves_room_for_others():
    quota = DiskQuota(workers=1)
    quota.limit_bytes = 810 * MIB
    assert [fill(quota, client) for client in (b"a", b"b", b"c", b"d", b"e")] == [720, 80, 9, 1, 0]
    assert quota.refusing_limit(b"e", 0) is BuiltinLimit.BUFFER_DISK
    quota.charge(b"a", -720 * MIB)
    assert fill(quota, b"e") == 640


def test_one_file_may_take_a_gibibyte():
    quota = DiskQuota(workers=1)
    assert quota.refusing_limit(b"a", 1024 * MIB - 1) is None
    assert quota.refusing_limit(b"a", 1024 * MIB) is BuiltinLimit.BUFFERED_BODY


@pytest.mark.parametrize("workers", [1, 2, 8])
def test_the_workers_together_leave_half_of_the_free_space(workers):
    quotas = [DiskQuota(workers) for _ in range(workers)]
    free_mib = 1000
    for client in range(1000):
        quota = quotas[client % workers]
        if quota.free_bytes_min(b"%d" % client) < free_mib * MIB:
            quota.charge(b"%d" % client, MIB)
            free_mib -= 1
    assert 495 <= free_mib <= 505
