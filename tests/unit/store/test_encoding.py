"""Heartbeats and values: the largest legitimate ones pass, and anything else is only rejected."""

import base64
import contextlib
import random
import time
from compression import zstd
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gslb.node.components  # noqa: F401 - declares the values of all features
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.config.files.bundle import BUNDLE_BYTES_MAX
from gslb.health.services.reports import write_report
from gslb.model import State
from gslb.model.regions import REGIONS_MAX
from gslb.store import encoding
from gslb.store.encoding import Heartbeat, Rejected, ValueKey
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from tests.support.control.reports import full_payload

SIGNER = Signer("test", ["key"])
HEARTBEAT = Heartbeat("edge-1", 5, 6, 7, 8, {1: 2}, {"regions": {}}, "t", ["a"], ["b"], True)
KEY = ValueKey("edge-1", 5, "name")


def encoded(signer=SIGNER, **changes):
    return encoding.encode_heartbeat(replace(HEARTBEAT, **changes), signer)


def passed_on(document):
    data = encoding.encode_value(KEY, 1, document, SIGNER)
    return encoding.decode_value(data, KEY, SIGNER, must_be_signed=True)[1]


def test_no_two_values_have_the_same_id():
    assert len({*map(encoding.value_id, DECLARED_FIELDS)}) == len(DECLARED_FIELDS), "rename one"


def test_the_largest_heartbeat_and_the_largest_bundle_pass():
    chance = random.Random(1)
    names = [chance.randbytes(8).hex().ljust(63, "x") for _ in range(REGIONS_MAX)]
    changes = {
        "inline": {"regions": dict.fromkeys(names, "down")},
        "answers": [chance.randbytes(6).hex() for _ in range(encoding.NODES_MAX)],
    }
    decoded = encoding.decode_heartbeat(encoded(**changes), "edge-1", SIGNER)
    assert decoded == replace(HEARTBEAT, **changes)
    bundle = base64.b64encode(chance.randbytes(BUNDLE_BYTES_MAX * 3 // 4)).decode()
    assert passed_on(bundle) == bundle


def test_nothing_is_dropped_at_ten_times_the_target_size():
    regions = [f"region-{number}".ljust(63, "x") for number in range(240)]
    checks = [((f"s{number}.test", regions[-1]), State.DOWN, "503") for number in range(3000)]
    payload = full_payload(regions[1], regions, time.time()) | {
        "region_failures": dict.fromkeys(regions, "no connection"),
        "wanted_tables": regions,
        "service_checks": write_report(checks, regions),
        "scaling": {f"pool-{number}": {"load": [1e6, 1e7]} for number in range(1000)},
        "queries_per_s": 1e8,
    }
    for name, document in payload.items():
        assert not DECLARED_FIELDS[name].validate(passed_on(document)).dropped, name


@pytest.mark.parametrize(
    ("node", "data", "reason"),
    [
        ("https://evil.test", encoded(), "name"),
        ("edge-1", encoded() + bytes(encoding.HEARTBEAT_MAX_BYTES), "size"),
        ("edge-1", bytes(100), "schema"),
        ("edge-9", encoded(node="edge-9"), "unlisted"),
        ("edge-2", encoded(), "signature"),
        ("edge-1", encoded(Signer("test")), "signature"),
        ("edge-1", encoded(challenge="x" * encoding.INFLATED_MAX_BYTES), "json"),
        ("edge-1", encoded(answers=7), "shape"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_reason_for_rejecting_a_heartbeat(node, data, reason):
    reader = Signer("test")
    reader.configure(["key"], required=True, senders=Senders(frozenset({"edge-1", "edge-2"})))
    with pytest.raises(Rejected, match=reason):
        encoding.decode_heartbeat(data, node, reader)


def value_in(frames):
    data = SIGNER.seal(KEY.node, KEY.subject, bytes(8) + frames)
    return encoding.decode_value(data, KEY, SIGNER, must_be_signed=True)[1]


@pytest.mark.parametrize("states_its_size", [True, False])
def test_a_value_that_expands_too_far_is_not_decompressed(states_its_size):
    options = {zstd.CompressionParameter.content_size_flag: states_its_size}
    with pytest.raises(Rejected, match="size"):
        value_in(zstd.compress(b"1" + b" " * encoding.VALUE_MAX_BYTES, options=options))


def test_a_value_of_the_largest_size_is_decompressed():
    assert value_in(zstd.compress(b"1".ljust(encoding.VALUE_MAX_BYTES))) == 1


def test_a_second_frame_does_not_extend_a_value():
    assert value_in(zstd.compress(b"1") + zstd.compress(b"2")) == 1


def test_a_value_with_a_truncated_frame_is_rejected():
    with pytest.raises(Rejected, match="shape"):
        value_in(zstd.compress(b"123")[:-1])


def test_a_value_that_understates_its_size_is_rejected():
    frame = zstd.compress(b"1".ljust(200))
    assert frame[5] == 200  # the Frame_Content_Size (RFC 8878 §3.1.1.1.4)
    with pytest.raises(Rejected, match="shape"):
        value_in(frame[:5] + b"\x01" + frame[6:])


@given(st.integers(0, 90), st.integers(0, 90), st.binary(max_size=20))
def test_without_a_key_damaged_data_raises_nothing_else(start, length, junk):
    def damaged(data):
        return data[:start] + junk + data[start + length :]

    with contextlib.suppress(Rejected):
        encoding.decode_heartbeat(damaged(encoded()), "edge-1", Signer("test"))
    with contextlib.suppress(Rejected):
        value = encoding.encode_value(KEY, 1, list(range(30)), SIGNER)
        encoding.decode_value(damaged(value), KEY, Signer("test"), must_be_signed=False)
