"""The notes about whom a node trusts, and about buffering."""

import json

import pytest

from gslb.common.remarks import as_remarks, grouped
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.table import route_tables
from gslb.config.validate.access_notes import access_notes
from gslb.config.validate.notes import notes
from gslb.errors import ConfigError
from tests.support.config.config_files import CLUSTER, EAST, WEST, loaded

SIGNED = CLUSTER + "secrets: {cookie: {env: KEY}}\n"


def public(pool="web", **match):
    return {"match": match, "pool": pool}


def routes(*first):
    return {"routes": [*first, public()]}


@pytest.fixture
def check(tmp_path):
    """Returns the notes for the settings of two balancers, by default the same ones."""

    def run(east, west=None, cluster=SIGNED):
        pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
        common = routes() | {
            "listen": ["0.0.0.0:80", {"address": "10.0.0.9:81", "name": "office"}],
            "pools": {"web": pool, "other": pool},
        }
        files = {"gslb.yaml": cluster}
        for name, text, own in ("east", EAST, east), ("west", WEST, west or east):
            head = text.partition("balancer:")[0]
            files[f"{name}.yaml"] = f"{head}balancer: {json.dumps(common | own)}\n"
        config = loaded(tmp_path, files, KEY="k" * 32)
        found = grouped(
            as_remarks(access_notes(config, route_tables(config, compile_plan(config))))
        )
        assert set(found) <= set(notes(config))
        return found

    return run


def test_a_cluster_key_that_is_not_required(check):
    cluster = SIGNED.replace("{cookie:", "{cluster:")
    [note] = check({}, cluster=cluster.replace("directory: state", "require_signatures: false"))
    assert "accept unsigned reports" in note


def test_redis_without_a_cluster_key(check):
    cluster = SIGNED.replace("redis: []", 'redis: ["redis://10.0.0.1"]')
    [note] = check({}, cluster=cluster)
    assert "anyone who can write to Redis" in note
    assert check({}, cluster=cluster.replace("{cookie:", "{cluster:")) == []
    assert check({}, cluster=cluster.replace("directory: state", "require_signatures: false")) == []


def test_uploads_that_only_one_region_streams(check):
    live = routes(public(path="/live/*") | {"buffer": False})
    assert check(live) == []
    [note] = check(live, routes())
    assert "uploads for /live/* are streamed, but buffered in west" in note


def test_the_pools_of_a_split_must_agree_on_streaming(check):
    pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
    pools = {"pools": {"web": pool, "other": pool | {"http2": True}}}
    split = {"match": {}, "pools": {"web": 1, "other": 1}}
    assert check(pools | {"routes": [split | {"buffer": True}]}) == []
    with pytest.raises(ConfigError, match="these pools differ in `buffer`"):
        check(pools | {"routes": [split]})
