"""Configuration values in canonical form.

tests/unit/config/test_problems.py covers invalid values.
"""

import math

import pytest
from pydantic import TypeAdapter, ValidationError

from gslb.model.types import (
    CookieName,
    Country,
    Domain,
    Name,
    Network,
    Resolver,
    ServerHost,
    Url,
    parse_failback,
)


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        (Resolver, "10.0.0.2", ("10.0.0.2", 53)),
        (Resolver, "[2001:DB8::1]:5353", ("2001:db8::1", 5353)),
        (ServerHost, "WWW.example.com.", "www.example.com"),
        (ServerHost, "::ffff:10.0.0.1", "10.0.0.1"),
        (Network, "10.0.0.1", "10.0.0.1/32"),
        (Domain, ".Example.com", "example.com"),
        (Url, "HTTPS://EU.example.com:443/", "https://eu.example.com"),
        (Name, "a" * 63, "a" * 63),
    ],
)
def test_a_value_has_one_form(kind, text, value):
    assert TypeAdapter(kind).validate_python(text) == value


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (Resolver, 53),
        (Name, "a" * 64),
        (Name, "a-"),
        (Country, "de"),
        (CookieName, "a b"),
        (Domain, "x"),
    ],
)
def test_invalid_values_fail_type_validation(kind, text):
    with pytest.raises(ValidationError):
        TypeAdapter(kind).validate_python(text)


def test_a_failback():
    read = parse_failback("never")
    assert (read("never"), read("immediate"), read("after 10m")) == (math.inf, 0.0, 600.0)
