"""The copy of the configuration for a drill: a cluster of its own on this host."""

from gslb.config.load import load
from gslb.tools.drill.cluster import copy_configuration
from tests.support.config_files import FILES, changed, write

KEYS = "node_keys: {edge-1: AAA, edge-2: AAA, west: AAA, east: AAA}\n".replace(
    "AAA", "A" * 43 + "="
)
SECRETS = "secrets: {cluster: {env: SHARED}, node: {env: OWN}}\n"


def test_all_nodes_of_a_drill_have_the_key_of_this_host_and_trust_each_other(tmp_path):
    files = tmp_path / "here/regions"
    copy = tmp_path / "copy"
    files.mkdir(parents=True)
    copy.mkdir()
    write(files, {**FILES, "gslb.yaml": changed("gslb.yaml", "log: {", f"{SECRETS}{KEYS}log: {{")})
    secrets = {"SHARED": "x" * 32, "OWN": "ab" * 32}
    assert load(files, environment=secrets).node_keys
    assert copy_configuration(files, copy).keys() == {"west", "east"}
    config = load(copy / "regions", environment=secrets)
    assert not config.node_keys
    assert config.secrets.cluster
