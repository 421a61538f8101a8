"""Commands take the names and addresses of nodes from the nodes that run."""

import pytest

from gslb.admin import client
from gslb.admin.configured_nodes import configured_nodes
from gslb.cli.cluster import host_urls, node_urls, region_urls
from gslb.cli.options import OWN_DIRECTORY
from gslb.common.json_documents import to_json
from gslb.common.packaged_data import regions_directory
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load_settings
from gslb.control.status.config_api import _yaml_version
from gslb.errors import ConfigError, GslbError
from tests.support.config.config_files import FILES, changed, write

EDGE_URL = "http://127.0.0.1:9470"
REGION_URL = "http://127.0.0.1:9471"


@pytest.fixture
def responses(monkeypatch):
    by_url = {}

    def request_json(url, _path, **_):
        if url not in by_url:
            raise client.NodeUnreachable("refused", is_refused=True)
        return by_url[url]

    monkeypatch.setattr(client, "request_json", request_json)
    return by_url


def test_regions_with_the_same_admin_address_are_asked_once(tmp_path, responses):
    east = changed("east.yaml", "  pools:", '  admin: "127.0.0.1:9471"\n  pools:')
    assert node_urls(write(tmp_path, {**FILES, "east.yaml": east}), None) == {
        "edge-1": "http://127.0.0.1:9470",
        "edge-2": "http://127.0.0.1:9480",
        "the region at 127.0.0.1:9471": REGION_URL,
    }


@pytest.mark.parametrize("is_demo", [True, False])
def test_without_a_configuration_only_a_demo_is_found(tmp_path, monkeypatch, responses, is_demo):
    monkeypatch.chdir(tmp_path)
    sample = ConfigTexts(regions_directory())
    load_settings(sample)
    version = _yaml_version(sample.pack()) if is_demo else "another"
    edge = {"name": "edge-1", "url": EDGE_URL, "is_edge": True}
    responses[EDGE_URL] = {"node": "edge-1", "nodes": [edge], "yaml_version": version}
    if is_demo:
        assert node_urls(OWN_DIRECTORY, None) == {"edge-1": EDGE_URL}
    else:
        with pytest.raises(ConfigError):
            node_urls(OWN_DIRECTORY, None)


def test_a_running_node_replaces_the_names_and_addresses_in_the_files(tmp_path, responses):
    directory = write(tmp_path, FILES)
    remote = "http://203.0.113.99:9470"
    nodes = [
        {"name": "edge-3", "url": remote, "is_edge": True},
        {"name": "west", "url": REGION_URL, "is_edge": False},
        {"name": "frankfurt", "url": REGION_URL, "is_edge": False},
    ]
    responses[REGION_URL] = {"node": "frankfurt/host", "nodes": nodes}
    assert node_urls(directory, None) == {"edge-3": remote, "frankfurt": REGION_URL}
    assert host_urls(directory, None) == {"frankfurt": REGION_URL}
    with pytest.raises(GslbError, match="this host reaches no node of west"):
        region_urls(directory, None, "west")


@pytest.mark.parametrize(
    ("file", "text", "url"),
    [
        ("gslb.yaml", changed("gslb.yaml", "services:", "services: ["), "http://127.0.0.1:9480"),
        ("gslb.yaml", "cluster: [", "http://127.0.0.1:9470"),
        ("gslb.yaml", "{\nadmin:  # a\n  listen: 0.0.0.0:1", "http://127.0.0.1:1"),
        ("west.yaml", "\tadmin: '127.0.0.1:2", "http://127.0.0.1:2"),
    ],
)
def test_a_syntax_error_does_not_hide_a_running_node(tmp_path, responses, capsys, file, text, url):
    directory = write(tmp_path, {**FILES, file: text})
    remote = {"name": "edge-3", "url": "http://203.0.113.99:9470", "is_edge": True}
    responses[url] = {"node": "edge-2", "nodes": [remote]}
    assert node_urls(directory, None) == {"edge-2": url, "edge-3": remote["url"]}
    assert f"warning: {directory / file}:" in capsys.readouterr().err
    with pytest.raises(ConfigError):
        node_urls(directory / "misspelled", None)


def test_a_syntax_error_is_reported_if_no_node_runs(tmp_path, responses):
    with pytest.raises(ConfigError):
        node_urls(write(tmp_path, {**FILES, "gslb.yaml": "cluster: ["}), None)


def list_of_node(directory, node):
    """What a node that has loaded these files responds at `/admin-urls`."""
    texts = ConfigTexts(directory)
    nodes = to_json(configured_nodes(load_settings(texts)))
    return {"node": node, "nodes": nodes, "yaml_version": _yaml_version(texts.pack())}


TLS = "admin: {tls: {certificates: [{certificate: a.pem, key: a.key}]}}\nedges:"
ADDRESSES = {
    "as written": {},
    "no edges": {"gslb.yaml": "cluster: test\n"},
    "inherited": {"gslb.yaml": changed("gslb.yaml", "127.0.0.1:9470", "0.0.0.0:09490")},
    "IPv6": {"west.yaml": changed("west.yaml", "127.0.0.1:9471", "[0:0::0]:9481")},
    "TLS": {
        "gslb.yaml": changed("gslb.yaml", "edges:", TLS),
        "west.yaml": changed("west.yaml", "127.0.0.1:9471", "192.0.2.10:9471"),
    },
    "a pool named admin": {
        "east.yaml": FILES["east.yaml"].replace("web:", "admin:").replace("[{host", "[{id: a, host")
    },
}


@pytest.mark.parametrize("files", ADDRESSES.values(), ids=ADDRESSES)
def test_files_that_any_running_node_has_loaded_are_not_loaded_again(
    tmp_path, responses, monkeypatch, files
):
    monkeypatch.setattr("gslb.cli.running_nodes.is_local", lambda _: True)
    directory = write(tmp_path, {**FILES, **files})
    for node in configured_nodes(load_settings(ConfigTexts(directory))):
        response = list_of_node(directory, node.name if node.is_edge else f"{node.name}/host")
        responses.clear()
        responses[node.url] = response | {"yaml_version": ""}
        after_loading = node_urls(directory, None)
        responses[node.url] = response
        with monkeypatch.context() as patch:
            patch.setattr("gslb.cli.nodes_in_files.load", pytest.fail)
            assert node_urls(directory, None) == after_loading


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("west.yaml", changed("west.yaml", "capacity:", "capcity:")),
        ("gslb.yaml", changed("gslb.yaml", "127.0.0.1:9480", "localhost")),
        ("north.yaml", "region: north\n"),
        ("north.yml", "region: north\n"),
    ],
)
def test_an_error_in_files_that_the_node_has_not_loaded_is_a_warning(
    tmp_path, responses, capsys, file, text
):
    directory = write(tmp_path, FILES)
    responses[EDGE_URL] = list_of_node(directory, "edge-1")
    assert node_urls(write(directory, {file: text}), None)["edge-1"] == EDGE_URL
    assert f"warning: {directory / file}:" in capsys.readouterr().err


def test_a_hung_node_is_asked_only_once(tmp_path, monkeypatch):
    asked = []

    def request_json(url, _path, **_):
        asked.append(url)
        raise client.NodeUnreachable("timed out")

    monkeypatch.setattr(client, "request_json", request_json)
    assert sorted(node_urls(write(tmp_path, FILES), None).values()) == sorted(asked)
