"""What every check promises, run for all that are registered."""

import re
from dataclasses import fields
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.errors import UnknownName
from gslb.health.check import CHECKS, Command, Exchange, Handshake, ProbeReply, ProbeRequest, Result

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/health.md"
pytestmark = pytest.mark.parametrize("name", sorted(CHECKS.known()))
REPLIES = st.builds(
    ProbeReply,
    st.integers(100, 999),
    st.dictionaries(st.text(max_size=5), st.text(max_size=5)),
    st.binary(max_size=80),
)


NEEDED = {"exec": {"command": ("/bin/true",)}}  # what has no default that could be meant


def make_check(name):
    return CHECKS.get(name)(**NEEDED.get(name, {}))


def test_defaults_are_enough_and_equal_options_are_equal(name):
    """Equal options make equal checks: that is how probes are shared between pools."""
    first = make_check(name)
    second = make_check(name)
    assert first == second
    assert hash(first) == hash(second)
    assert first.name == name


def test_check_request_has_a_supported_type(name):
    check = make_check(name)
    request = check.request()
    assert request is None or isinstance(request, ProbeRequest | Exchange | Handshake | Command)
    if isinstance(request, ProbeRequest):
        assert request.path.startswith("/")
    if isinstance(request, Exchange):
        assert check.is_complete(b"") in {True, False}


@given(REPLIES)
def test_evaluates_any_reply_without_side_effects(name, reply):
    check = make_check(name)
    verdict = check.evaluate(reply)
    assert isinstance(verdict, Result)
    assert verdict.reason
    assert "\n" not in verdict.reason
    assert verdict == check.evaluate(reply)


def test_a_typo_is_reported_with_the_known_names(name):
    with pytest.raises(UnknownName, match=f"did you mean '{name}'"):
        CHECKS.get(name + "x")


def test_documented_with_its_options(name):
    """`none` in the documents is None, or the empty text or list."""
    section = PAGE.read_text().split(f"### `{name}`\n")[1].split("\n#")[0]
    rows = re.findall(r"^\| `(\w+)` \| (\S+) \| .+ \|$", section, re.MULTILINE)
    documented = {option: default.strip("`") for option, default in rows}
    defaults = {field.name: field.default for field in fields(CHECKS.get(name))}
    assert documented == {
        option: "none" if value in (None, "", ()) else str(value)
        for option, value in defaults.items()
    }
