"""What is stored and what is believed: encode and decode are inverse, and decode takes nothing else."""

import itertools
import json
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.metrics import IGNORED
from gslb.health.region_reports import VIEW
from gslb.model import State
from gslb.store import store
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from gslb.store.store import NUMBER_MAX, REPORT_MAX_BYTES, Report

encode = partial(store.encode, signer=Signer("c"))
decode = partial(store.decode, signer=Signer("c"))
numbers = st.integers(0, NUMBER_MAX)
nodes = st.from_regex(r"[A-Za-z0-9._:@/-]{1,40}", fullmatch=True).filter(
    lambda name: "://" not in name
)
texts = st.text(max_size=8)
reports = st.one_of(
    st.builds(
        Report,
        st.just("region"),
        nodes,
        numbers,
        numbers,
        st.fixed_dictionaries(
            {"region": texts, "state": texts}, optional={"servers": st.integers()}
        ),
    ),
    st.builds(
        Report,
        st.just("view"),
        nodes,
        numbers,
        numbers,
        st.fixed_dictionaries({"regions": st.dictionaries(texts, texts, max_size=4)}),
    ),
)


@given(reports)
def test_what_is_encoded_decodes(report):
    assert decode(encode(report), report.kind, report.node) == report


@given(reports, nodes)
def test_a_report_counts_only_under_its_own_name(report, node):
    decoded = decode(encode(report), report.kind, node)
    assert decoded == (report if node == report.node else "name")
    assert (
        decode(encode(report), "view" if report.kind == "region" else "region", report.node)
        == "name"
    )


@given(st.binary(max_size=200))
def test_bytes_of_any_kind_are_no_report(data):
    assert decode(data, "view", "edge-1") in IGNORED


@given(reports, st.data())
def test_a_changed_field_is_validated_by_its_type(report, data):
    document = json.loads(encode(report))
    field = data.draw(st.sampled_from(sorted(document)))
    document[field] = data.draw(
        st.none() | st.booleans() | st.floats(allow_nan=False) | st.text() | st.lists(st.none())
    )
    changed = decode(json.dumps(document).encode(), report.kind, report.node)
    assert changed in IGNORED or changed == report


@pytest.mark.parametrize("payload", [{}, {"regions": []}])
def test_a_view_maps_regions_to_states(payload):
    whole = {"schema": 1, "kind": "view", "node": "n", "incarnation": 1, "sequence": 1}
    assert decode(json.dumps({**whole, "payload": payload}).encode(), "view", "n") == "shape"
    assert isinstance(
        decode(json.dumps({**whole, "payload": {"regions": {"eu": "up"}}}).encode(), "view", "n"),
        Report,
    )


def test_an_invalid_entry_of_a_view_is_dropped_and_the_others_count():
    sent = Report("view", "n", 1, 1, {"regions": {"eu": ["up"], "us": "down"}})
    assert decode(encode(sent), "view", "n").get(VIEW) == {"us": State.DOWN}


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"schema": 2}, "schema"),
        ({"kind": "region"}, "name"),
        ({"node": "other"}, "name"),
        ({"sequence": -1}, "number"),
        ({"incarnation": "1"}, "number"),
        ({"payload": []}, "shape"),
        ({"payload": {"regions": "x" * REPORT_MAX_BYTES}}, "size"),
    ],
)
def test_the_reason_of_an_invalid_report(changed, reason):
    whole = {
        "schema": 1,
        "kind": "view",
        "node": "n",
        "incarnation": 1,
        "sequence": 1,
        "payload": {"regions": {}},
    }
    assert decode(json.dumps({**whole, **changed}).encode(), "view", "n") == reason


def test_a_report_needs_the_key_of_its_sender_where_the_configuration_lists_keys():
    """Signed with the shared key alone, it could be from any host; and nobody whom the configuration doesn't have."""
    shared = Signer("c", ["shared"])
    listed = Signer("c", ["shared"])
    sender = Signer("c")
    keys = {"edge-1": frozenset(), "edge-2": frozenset()}
    sender.configure(["shared"], required=True, node_key="11" * 32)
    keys["edge-1"] = frozenset({sender.public_key})
    senders = Senders(frozenset({"edge-1", "edge-2"}), frozenset(), keys)
    signers = {"own": sender, "shared": shared}
    for required in (True, False):
        listed.configure(["shared"], required=required, senders=senders)
        decoded = {}
        for node, (signer_name, signer) in itertools.product(
            ("edge-1", "edge-2", "edge-3"), signers.items()
        ):
            data = store.encode(Report("view", node, 1, 1, {"regions": {}}), signer)
            decoded[signer_name, node] = store.decode(data, "view", node, listed)
        assert decoded["own", "edge-1"].signed
        assert decoded["own", "edge-3"] == decoded["shared", "edge-3"] == "unlisted"
        for name in (("shared", "edge-1"), ("own", "edge-2"), ("shared", "edge-2")):
            assert decoded[name] == "signature" if required else not decoded[name].signed


def test_the_name_of_a_node_cannot_contain_a_url():
    assert store.NODE_NAME.fullmatch("eu-west/2001:db8::1")
    assert not store.NODE_NAME.fullmatch("eu-west/https://evil.example/fix")
