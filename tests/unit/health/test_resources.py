"""What is nearly used up is reported, with the remedy."""

from gslb.health.resources import Shortage, Supply, can_spare, describe, find_shortages

GIB = 1 << 30


def test_low_free_percentage_is_a_shortage_except_on_a_huge_disk():
    shortages = find_shortages(
        [
            Supply("disk", "/var/log", 0.05 * GIB, GIB),
            Supply("disk", "/big", 50 * GIB, 1000 * GIB),
            Supply("disk", "/half", 5 * GIB, 10 * GIB),
            Supply("descriptors", "worker 1", 200, 1024),
            Supply("memory", "the host", 0, 8 * GIB),
            Supply("inodes", "/var/log", 10, 1000),
        ]
    )
    assert shortages == [
        Shortage("disk", "/var/log", 5),
        Shortage("descriptors", "worker 1", 19),
        Shortage("memory", "the host", 0),
        Shortage("inodes", "/var/log", 1),
    ]
    disk, *_ = describe("eu-west/a", shortages)
    assert disk.subject.name == "eu-west/a disk /var/log"
    assert disk.headline == "eu-west/a has 5 % of the disk of /var/log left"


def test_memory_can_be_spared_if_no_limit_gets_close():
    host = Supply("memory", "the host", 8 * GIB, 100 * GIB)
    container = Supply("memory", "its control group", 0.5 * GIB, GIB)
    assert can_spare([host, container], 0.35 * GIB)
    assert not can_spare([host, container], 0.45 * GIB)
    assert can_spare([], GIB)  # nothing could be measured
