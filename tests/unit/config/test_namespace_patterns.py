"""A pattern that the configuration accepts must not fail when a claim is checked against it."""

import pytest
from pydantic import TypeAdapter, ValidationError

from gslb.common.patterns import wildcard_matcher
from gslb.config.schema.services import NamespacePattern


def test_a_pattern_has_at_most_ten_wildcards():
    validate = TypeAdapter(NamespacePattern).validate_python
    assert wildcard_matcher(validate("a*" * 10))("a" * 10)
    with pytest.raises(ValidationError, match="more than 10 wildcards"):
        validate("a*" * 11)
