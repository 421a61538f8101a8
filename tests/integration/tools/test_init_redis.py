"""The Redis of `gslb init` talks only to the nodes of its cluster."""

import contextlib
import shutil
import socket
import subprocess

import pytest
import redis

from gslb.config.load import load
from gslb.store.redis_client import connect
from gslb.tools.init import redis_files, shared_secrets
from gslb.tools.init.folder import create_cluster
from gslb.tools.init.host_folders import ClusterFolder, write_host_folder
from gslb.tools.init.layout import ClusterLayout, NewRegion, parse_site
from tests.support.sandbox import free_port, until

pytestmark = pytest.mark.needs("redis-server")


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(redis_files, "PORT", free_port())
    layout = ClusterLayout("app.example.com", {"edge-1": ("192.0.2.53",)})
    layout.add_region(NewRegion(parse_site("Oslo"), ("192.0.2.80",)))
    create_cluster(tmp_path, layout)
    host = tmp_path / "a b&c"
    write_host_folder(host, ClusterFolder(tmp_path).files_for("edge-1"))
    authority_key = (tmp_path / "redis-ca.key").read_text()
    for name, text in redis_files.server_files("127.0.0.1", authority_key).items():
        (host / name).write_text(text)  # init refuses loopback addresses
    return host


@contextlib.contextmanager
def running_redis(host):
    def is_listening():
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.2", redis_files.PORT)) == 0

    command = ["redis-server", "redis.conf", "--bind", "127.0.0.1", "127.0.0.2"]
    with subprocess.Popen(command, cwd=host) as server:
        try:
            until(is_listening, 30, "Redis listens")
            yield
        finally:
            server.kill()


def url_of(host):
    return load(host, environment={}).state.redis[0].replace("192.0.2.53", "127.0.0.1")


@pytest.fixture
def url(host):
    with running_redis(host):
        yield url_of(host)


def test_redis_requires_the_client_certificate_and_proves_its_address(url):
    with redis.Redis.from_url(url) as client:
        assert client.set("gslb:key", "value")
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.config_set("maxmemory", 0)

    without_certificate = url.partition("&")[0]
    with_that_of_a_redis = url.replace("redis-client", "redis")
    at_another_address = url.replace("127.0.0.1", "127.0.0.2")
    for wrong in (without_certificate, with_that_of_a_redis, at_another_address):
        with redis.Redis.from_url(wrong) as client, pytest.raises(redis.ConnectionError):
            client.ping()


async def test_a_node_stays_logged_in_while_the_client_certificate_is_replaced(host, tmp_path):
    """In each stage, a node may get the files before or after its Redis."""
    node = shutil.copytree(host, tmp_path / "node")
    thief = shutil.copytree(host, tmp_path / "thief")
    client = connect(url_of(node))

    async def log_in():
        assert await client.ping()
        await client.connection_pool.disconnect()

    def write(folder, files):
        for name, text in files.items():
            (folder / name).write_text(text)

    files = {name: (host / name).read_text() for name in shared_secrets.new_shared_secrets()}
    for stage in (shared_secrets.accept_new, shared_secrets.use_new, shared_secrets.drop_old):
        earlier, files = files, shared_secrets.after(stage, files)
        for at_redis, at_node in ((files, earlier), (earlier, files)):
            write(host, at_redis)
            write(node, at_node)
            with running_redis(host):
                await log_in()

    write(host, files)
    with running_redis(host):
        await log_in()
        with redis.Redis.from_url(url_of(thief)) as old, pytest.raises(redis.ConnectionError):
            old.ping()
