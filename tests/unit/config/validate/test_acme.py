"""The external account keys of edges."""

import pytest

from gslb.config.compile.fingerprints import fingerprints
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.clusters.sandbox import Sandbox

ACCOUNT = {"key_id": "kid-1", "key_file": "eab.key"}


def test_a_host_needs_no_key_of_another_edge_and_doesnt_differ(tmp_path):
    sandbox = Sandbox(tmp_path)
    before = fingerprints(load(sandbox.config, environment={}), edge=True)
    sandbox.file("gslb.yaml").add("acme", {"edge_accounts": {"edge-1": ACCOUNT}})
    assert fingerprints(load(sandbox.config, environment={}), edge=True) == before


def test_the_account_of_an_unknown_edge_is_refused(tmp_path):
    sandbox = Sandbox(tmp_path)
    sandbox.file("gslb.yaml").add("acme", {"edge_accounts": {"egde-1": ACCOUNT}})
    with pytest.raises(ConfigError, match="there is no edge 'egde-1'"):
        load(sandbox.config, environment={})
