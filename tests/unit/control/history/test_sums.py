"""Sums of the traffic: only the node itself can write them, whatever is in them, and how they add up."""

import json
import zlib

import pytest

from gslb.control.history.entries import BATCH_MAX_BYTES
from gslb.control.history.sum_table import SumTable
from gslb.control.history.sums import (
    COUNTED,
    Sums,
    added,
    decode,
    digest_of,
    encode,
    read,
)
from gslb.store.signatures import Signer

SIGNER = Signer("test", ["a key of the tests: thirty-two characters"])
AT_S = 1_766_570_700
NOW_MS = AT_S * 1000 + 60_000
SERVICES = ("api", "www")


def minute(
    node="eu-west/a", services=SERVICES, counts=((10, 100), (0, 5), (2000, 50_000)), at_s=AT_S
):
    return Sums(node, at_s, services, [list(one) for one in counts])


def message(body, node="eu-west/a", signer=SIGNER):
    return zlib.compress(signer.sign(f"minutes:{node}", json.dumps(body).encode()))


@pytest.mark.parametrize("labelled", [True, False])
def test_what_is_sent_is_read(labelled):
    row = encode("minutes", minute(), SIGNER, labelled=labelled)
    assert decode("minutes", row.data, "eu-west/a", SIGNER, NOW_MS) == row
    assert row.services == (SERVICES if labelled else None)
    assert read(row.node, row.at_s, SERVICES, row.data) == minute()
    assert read(row.node, row.at_s, SERVICES[1:], row.data) is None


def test_numbers_are_rounded():
    region = encode(
        "minutes", minute(counts=((10, 123_456), (0, 999), (2004, 50_000))), SIGNER, labelled=False
    )
    assert read("eu-west/a", AT_S, SERVICES, region.data).counts == [
        [10, 123_000],
        [0, 999],
        [2000, 50_000],
    ]


def test_only_the_node_itself_can_write_its_sums():
    data = encode("minutes", minute(), SIGNER, labelled=True).data
    assert decode("minutes", data, "eu-west/b", SIGNER, NOW_MS) is None
    assert decode("hours", data, "eu-west/a", SIGNER, NOW_MS) is None
    assert (
        decode(
            "minutes",
            encode("minutes", minute(), Signer("test"), labelled=True).data,
            "eu-west/a",
            SIGNER,
            NOW_MS,
        )
        is None
    )


GOOD = {"at": AT_S, "labels": "x", "counts": [[1], [1], [1]]}


@pytest.mark.parametrize(
    "body",
    [
        [],
        {},
        GOOD | {"at": "1"},
        GOOD | {"at": AT_S + 3600},
        GOOD | {"at": -1},
        GOOD | {"labels": 1},
        GOOD | {"labels": [["a"]]},
        GOOD | {"labels": [["a"], [1]]},
        GOOD | {"labels": [[1], COUNTED]},
        GOOD | {"counts": 1},
        GOOD | {"counts": [1] * 3},
        GOOD | {"counts": [[-1]] * 3},
        GOOD | {"counts": [[1.5]] * 3},
        GOOD | {"counts": [[True]] * 3},
        GOOD | {"counts": [[2**60]] * 3},
        GOOD | {"counts": [[]] * 4},
        GOOD | {"times": 1},
        GOOD | {"times": [[]]},
        GOOD | {"times": [[0, 999, 1]]},
        GOOD | {"times": [[-1, 1, 1]]},
        GOOD | {"times": [[0, 1, 1]] * 100},
    ],
)
def test_a_wrong_value_that_is_signed_is_ignored(body):
    assert decode("minutes", message(GOOD), "eu-west/a", SIGNER, NOW_MS) is not None
    assert decode("minutes", message(body), "eu-west/a", SIGNER, NOW_MS) is None


@pytest.mark.parametrize(
    "data", [b"", b"x", zlib.compress(b"["), zlib.compress(b" " * (2 << 20)), b"x" * 70_000]
)
def test_no_unsigned_value_raises(data):
    assert decode("minutes", data, "eu-west/a", Signer("test"), NOW_MS) is None


def test_names_from_another_node_can_hide_nothing():
    body = GOOD | {"labels": [["www\x1b[2J" + "x" * 300], COUNTED]}
    row = decode("minutes", message(body), "eu-west/a", SIGNER, NOW_MS)
    assert row.services[0].startswith("www [2Jxx")
    assert len(row.services[0]) == 255


def test_a_row_has_a_bound():
    numbers = [number * number * 7919 % 100_003 % 1000 for number in range(100_000)]
    sums = Sums("eu/a", AT_S, tuple(map(str, numbers)), [numbers] * 3)
    assert encode("minutes", sums, SIGNER, labelled=False) is None
    small = encode("minutes", minute(), SIGNER, labelled=False)
    assert len(small.data) < 250 < BATCH_MAX_BYTES


def test_minutes_add_up_to_an_hour_also_if_services_come_and_go():
    other = ("www", "new")
    minutes = [
        minute(),
        minute(services=other, counts=((300, 1), (1, 0), (10_000, 7)), at_s=AT_S + 60),
    ]
    hour = added(minutes, "eu-west/a", AT_S)
    assert hour.services == ("api", "new", "www")
    assert hour.counts == [[10, 1, 400], [0, 0, 6], pytest.approx([2000, 50, 50_000], rel=0.05)]


def test_no_signed_row_keeps_the_database_from_writing(tmp_path):
    row = decode("minutes", message(GOOD | {"labels": "\ud800"}), "eu-west/a", SIGNER, NOW_MS)
    table = SumTable(tmp_path / "minutes.db", 86_400, 1 << 20)
    table.open()
    table.add([row], NOW_MS, ("redis", 1))
    assert table.newest_key("eu-west/a") == row.key
    table.close()


def test_the_row_of_a_region_with_a_thousand_idle_pools_is_accepted():
    idle = minute(services=[f"pool {number}" for number in range(1000)], counts=[[0] * 1000] * 3)
    row = encode("minutes", idle, SIGNER, labelled=False)
    assert decode("minutes", row.data, row.node, SIGNER, NOW_MS) == row


def test_the_digest_is_that_of_existing_files():
    assert digest_of(["www"]) == "62d5cb2be5d96301"
