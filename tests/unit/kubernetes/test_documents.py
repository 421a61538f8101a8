"""Whatever a tenant gets into an object, the document around it stays readable."""

import json

import pytest

from gslb.kubernetes.documents import DEPTH_MAX, parse_document
from tests.support.kubernetes_objects import UNREADABLE_FIELDS


@pytest.mark.parametrize("value", UNREADABLE_FIELDS.values(), ids=UNREADABLE_FIELDS)
def test_one_unreadable_value_changes_nothing_else(value):
    other = {"text": '"[{\\', "list": [{"port": 80}, None]}
    encoded = json.dumps(other).encode()
    first, _, between, _, last = parse_document(b"[%b,%b,%b,%b,%b]" % ((encoded, value) * 3)[:5])
    assert first == between == last == other


@pytest.mark.parametrize(
    "data",
    [b"", b'{"items": [', b'{"a": "b}', b"[]]", pytest.param(b"[" * 99 * DEPTH_MAX, id="deep")],
)
def test_a_broken_document_is_still_an_error(data):
    with pytest.raises(ValueError, match=r"brackets|Expecting"):
        parse_document(data)
