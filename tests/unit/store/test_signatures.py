"""A signed value counts under its own name alone, with every key of the cluster, and is JSON for everybody else."""

import itertools
import json
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from gslb.store.senders import Senders
from gslb.store.signatures import SIGNATURE_BYTES, Signer

BODY = b'{"a":1}'


@given(st.dictionaries(st.text(min_size=1), st.integers() | st.text(), min_size=1), st.text())
def test_what_is_signed_is_valid_and_still_json(value, name):
    signer = Signer("c", ["old"])
    body = json.dumps(value).encode()
    data = signer.sign(name, body)
    assert signer.is_signed(name, data)
    assert len(data) == len(body) + SIGNATURE_BYTES
    assert json.loads(data).items() >= {**value, "signature": json.loads(data)["signature"]}.items()


@given(st.data())
def test_no_changed_byte_and_no_other_name_is_valid(data):
    signer = Signer("c", ["old"])
    signed = signer.sign("view:a", BODY)
    position = data.draw(st.integers(0, len(signed) - 1))
    other = data.draw(st.integers(0, 255).filter(lambda byte: byte != signed[position]))
    assert not signer.is_signed(
        "view:a", signed[:position] + bytes([other]) + signed[position + 1 :]
    )
    assert not signer.is_signed("view:b", signed)
    assert not Signer("d", ["old"]).is_signed("view:a", signed)
    assert not signer.is_signed("view:a", signed[:position])


@given(st.binary(max_size=200))
def test_bytes_of_any_kind_have_no_signature(data):
    assert not Signer("c", ["old"]).is_signed("view:a", data)


def test_keys_rotate_without_a_moment_in_which_nodes_refuse_each_other():
    steps = [Signer("c", keys) for keys in (["old"], ["old", "new"], ["new", "old"], ["new"])]
    for first, second in itertools.pairwise(steps):
        assert first.is_signed("x", second.sign("x", BODY))
        assert second.is_signed("x", first.sign("x", BODY))
    assert not steps[0].is_signed("x", steps[-1].sign("x", BODY))


def test_signatures_are_required_if_there_is_a_key_and_nobody_says_otherwise():
    assert Signer("c", ["k"]).required
    assert not Signer("c", ["k"], required=False).required
    assert not Signer("c").required


# The own keys of nodes

SEEDS = {"edge-1": "11" * 32, "edge-2": "22" * 32, "eu": "33" * 32, "new": "44" * 32}


def node(name, *listed, key=""):
    """The signer of a node; `listed` are names in SEEDS, or pairs of a name and another one's key."""
    pairs = [(entry, entry) if isinstance(entry, str) else entry for entry in listed]
    keys = {
        node: frozenset(public(seed) for other, seed in pairs if other == node) for node, _ in pairs
    }
    signer = Signer("c", ["shared"])
    signer.configure(
        ["shared"], required=True, senders=Senders(keys=keys), node_key=SEEDS[key or name]
    )
    return signer


def public(name):
    signer = Signer("c")
    signer.configure([], required=True, node_key=SEEDS[name])
    return signer.public_key


def accepts(reader, name, data):
    return reader.unseal(name, "x", data)[1]


def test_a_node_signs_for_its_own_name_alone():
    reader = node("edge-2", "edge-1", "edge-2", "eu")
    edge = node("edge-1")
    region = node("eu")
    assert accepts(reader, "edge-1", edge.seal("edge-1", "x", BODY))
    assert accepts(reader, "eu/a", region.seal("eu/a", "x", BODY))
    for name in ("edge-2", "eu/a", "edge-9"):
        assert not accepts(reader, name, edge.seal(name, "x", BODY))
        assert not accepts(reader, name, Signer("c", ["shared"]).seal(name, "x", BODY))
    assert not accepts(reader, "edge-1", region.seal("edge-1", "x", BODY))
    assert not accepts(reader, "edge-1", edge.seal("edge-1", "y", BODY))


def test_the_shared_key_can_not_move_the_signature_of_a_node_to_other_data():
    reader = node("edge-2", "edge-1")
    attacker = node("edge-1")
    copied = attacker.seal("edge-1", "x", BODY)[len(BODY) + 2 :][:64]
    attacker._node_key = SimpleNamespace(sign=lambda _: copied)
    assert accepts(reader, "edge-1", attacker.seal("edge-1", "x", BODY))
    assert not accepts(reader, "edge-1", attacker.seal("edge-1", "x", b"other"))


def test_a_seal_covers_every_byte():
    data = node("edge-1").seal("edge-1", "x", BODY)
    for at in range(len(data)):
        changed = data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
        assert not accepts(Signer("c", ["shared"]), "edge-1", changed)


@given(st.binary(max_size=400))
def test_bytes_of_any_kind_have_no_signature_of_a_node(data):
    assert not accepts(node("edge-2", "edge-1"), "edge-1", data)


def test_own_keys_come_and_are_replaced_without_a_moment_in_which_nodes_refuse_each_other():
    """Each step is the configuration of both nodes; they take it one after the other."""
    steps = [
        (Signer("c", ["shared"]), Signer("c", ["shared"])),  # the shared key alone
        (node("edge-1"), node("edge-2")),  # both sign, nobody checks
        (node("edge-1", "edge-1", "edge-2"), node("edge-2", "edge-1", "edge-2")),
        (
            node("edge-1", "edge-1", ("edge-1", "new"), "edge-2"),
            node("edge-2", "edge-1", ("edge-1", "new"), "edge-2"),
        ),
        (
            node("edge-1", "edge-1", ("edge-1", "new"), "edge-2", key="new"),
            node("edge-2", "edge-1", ("edge-1", "new"), "edge-2"),
        ),
        (
            node("edge-1", ("edge-1", "new"), "edge-2", key="new"),
            node("edge-2", ("edge-1", "new"), "edge-2"),
        ),
    ]
    for before, after in [*itertools.pairwise(steps), *itertools.pairwise(steps[::-1])]:
        for first, second in ((after[0], before[1]), (before[0], after[1]), after):
            assert accepts(second, "edge-1", first.seal("edge-1", "x", BODY))
            assert accepts(first, "edge-2", second.seal("edge-2", "x", BODY))
    assert not accepts(steps[-1][1], "edge-1", steps[2][0].seal("edge-1", "x", BODY)), (
        "the old key is worthless"
    )
