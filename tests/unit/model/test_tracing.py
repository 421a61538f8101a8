"""The settings of tracing."""

import pytest

from gslb.model.tracing import Tracing


@pytest.mark.parametrize("path", ["", "/v1/traces"])
def test_an_endpoint_may_have_the_path_of_traces(path):
    assert Tracing(f"https://a.example/otlp{path}").url == "https://a.example/otlp/v1/traces"
