"""The recipes of tcp.md with the real databases: clients reach only the primary, also after a switchover."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from tests.lab.interop.apps import etcd
from tests.lab.interop.apps.application import COMMAND_MAX_S
from tests.support.clusters.default_cluster import START_S, Site, program, wait_for_port
from tests.support.clusters.sandbox import ROOT, free_port, until

# The document's addresses, moved into the private network.
DOCUMENT = (ROOT / "docs/reference/tcp.md").read_text().replace("10.0.", "198.18.")
FIRST = "198.18.1.1"
SECOND = "198.18.1.2"
CLIENTS = 10


def run(*command: str | Path) -> str:
    """Returns the output of a command, with its errors."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=COMMAND_MAX_S, check=False
    )
    return (done.stdout + done.stderr).strip()


def code_block(language: str, containing: str) -> str:
    blocks = re.findall(rf"```{language}\n(.*?)```", DOCUMENT, re.DOTALL)
    (block,) = [block for block in blocks if containing in block]
    return block


@contextlib.contextmanager
def balancer(folder: Path, pool: str) -> Iterator[str]:
    """Runs a region with two workers and a pool of the document, and yields its TCP port."""
    port = free_port()
    http = f"127.0.0.1:{free_port()}"
    region = {
        "region": "eu",
        "location": {"latitude": 0, "longitude": 0},
        "addresses": ["127.0.0.1"],
        "url": f"http://{http}",
        "balancer": {
            "workers": 2,
            "listen": [http, {"address": f"127.0.0.1:{port}", "tcp": pool}],
            "pools": YAML(typ="safe").load(code_block("yaml", f"  {pool}:"))["pools"],
        },
    }
    config = folder / "config"
    config.mkdir()
    (config / "gslb.yaml").write_text("cluster: test\nstate: {directory: ../state}\n")
    (config / "eu.yaml").write_text(json.dumps(region))
    command = [sys.executable, "-m", "gslb", "region", "--name", "eu", "--config", config]
    with program(command, folder / "gslb.log"):
        yield str(port)


def expect_only(host: str, ask_address: Callable[[], str]) -> None:
    until(
        lambda: all(ask_address() == host for _ in range(CLIENTS)), START_S, f"only {host} answers"
    )


def redis(_: Site, folder: Path) -> None:
    with contextlib.ExitStack() as stack:
        for host in (FIRST, SECOND):
            command = [
                "redis-server",
                "--bind",
                host,
                "--protected-mode",
                "no",
                "--dbfilename",
                host,
            ]
            stack.enter_context(program(command, folder / f"{host}.log", cwd=folder))
            wait_for_port(host, 6379)
        run("redis-cli", "-h", SECOND, "REPLICAOF", FIRST, "6379")
        client = ["redis-cli", "-p", stack.enter_context(balancer(folder, "redis"))]

        def ask_address() -> str:
            return run(*client, "CONFIG", "GET", "bind").removeprefix("bind\n")

        expect_only(FIRST, ask_address)
        held = [
            stack.enter_context(program([*client, "SUBSCRIBE", "news"], folder / "client.log"))
            for _ in range(CLIENTS)
        ]
        until(lambda: run(*client, "PUBLISH", "news", "a") == str(CLIENTS), START_S, "subscribers")

        run("redis-cli", "-h", SECOND, "REPLICAOF", "NO", "ONE")
        run("redis-cli", "-h", FIRST, "REPLICAOF", SECOND, "6379")
        expect_only(SECOND, ask_address)
        until(lambda: all(process.poll() for process in held), START_S, "old connections end")


def mariadb(_: Site, folder: Path) -> None:
    client = ["mariadb", "--no-defaults", "--skip-column-names"]

    def as_root(host: str, statement: str) -> str:
        return run(*client, "-S", folder / f"{host}.sock", "-e", statement)

    with contextlib.ExitStack() as stack:
        for host in (FIRST, SECOND):
            options = ["--no-defaults", f"--datadir={folder / host}", "--user=root"]
            run("mariadb-install-db", *options, "--force", "--skip-test-db")
            options += [f"--bind-address={host}", f"--socket={folder / host}.sock"]
            # A single check without a login would block the balancer.
            command = ["/usr/sbin/mariadbd", *options, "--max-connect-errors=1"]
            stack.enter_context(program(command, folder / f"{host}.log"))
            until(lambda host=host: as_root(host, "SELECT 1") == "1", START_S, "MariaDB is up")
            as_root(host, code_block("sql", "CREATE USER") + "CREATE USER app")
        as_root(SECOND, "SET GLOBAL read_only = 1")
        port = stack.enter_context(balancer(folder, "mariadb"))

        def ask_address() -> str:
            return run(
                *client, "-h", "127.0.0.1", "-P", port, "-u", "app", "-e", "SELECT @@bind_address"
            )

        expect_only(FIRST, ask_address)
        as_root(FIRST, "SET GLOBAL read_only = 1")
        as_root(SECOND, "SET GLOBAL read_only = 0")
        expect_only(SECOND, ask_address)
        for host in (FIRST, SECOND):
            aborted = as_root(
                host, "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Aborted%' AND Value > 0"
            )
            assert not aborted, aborted


class ClusterCheck(BaseHTTPRequestHandler):
    """Does what Percona's `clustercheck` does behind inetd."""

    def __init__(self, is_synced: Callable[[], bool], *arguments: Any) -> None:
        self._is_synced = is_synced
        super().__init__(*arguments)

    def do_GET(self) -> None:
        self.send_response_only(200 if self._is_synced() else 503)
        self.end_headers()


def galera(_: Site, folder: Path) -> None:
    client = ["mariadb", "--no-defaults", "--skip-column-names"]

    def as_root(host: str, statement: str) -> str:
        return run(*client, "-S", data / f"{host}.sock", "-e", statement)

    def is_synced(host: str) -> bool:
        return as_root(host, "SHOW STATUS LIKE 'wsrep_local_state'").endswith("\t4")

    def node(host: str) -> contextlib.AbstractContextManager[subprocess.Popen[bytes]]:
        command = ["/usr/sbin/mariadbd", "--no-defaults", f"--datadir={data / host}"]
        command += ["--user=mysql", f"--bind-address={host}", f"--socket={data / host}.sock"]
        command += ["--wsrep-on", "--wsrep-provider=/usr/lib/galera/libgalera_smm.so"]
        command += [f"--wsrep-provider-options=gmcast.listen_addr=tcp://{host}:4567;gcache.size=8M"]
        command += [f"--wsrep-cluster-address=gcomm://{'' if host == FIRST else FIRST}"]
        command += [f"--wsrep-node-address={host}", "--binlog-format=ROW", "--skip-name-resolve"]
        return program(command, folder / f"{host}.log")

    with contextlib.ExitStack() as stack:
        # The state transfer doesn't work as root, and no other user can enter `folder`.
        data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        shutil.chown(data, "mysql")
        for host in (FIRST, SECOND):
            options = ["--no-defaults", f"--datadir={data / host}", "--user=mysql"]
            run("mariadb-install-db", *options, "--force", "--skip-test-db")
            stack.enter_context(node(host))
            until(partial(is_synced, host), START_S, f"{host} is synced")
            handler = partial(ClusterCheck, partial(is_synced, host))
            checks = stack.enter_context(ThreadingHTTPServer((host, 9200), handler))
            threading.Thread(target=checks.serve_forever, daemon=True).start()
            stack.callback(checks.shutdown)
        as_root(FIRST, "CREATE USER app")
        port = stack.enter_context(balancer(folder, "galera"))
        app = [*client, "-h", "127.0.0.1", "-P", port, "-u", "app", "-e"]

        def move(source: str, target: str, statement: str) -> None:
            expect_only(source, partial(run, *app, "SELECT @@bind_address"))
            held = stack.enter_context(program([*app, "DO SLEEP(600)"], folder / "client.log"))
            until(lambda: "SLEEP" in as_root(source, "SHOW PROCESSLIST"), START_S, "a session")
            as_root(FIRST, statement)
            expect_only(target, partial(run, *app, "SELECT @@bind_address"))
            until(held.poll, START_S, f"the session at {source} ends")

        move(FIRST, SECOND, "SET GLOBAL wsrep_desync = 1")
        move(SECOND, FIRST, "SET GLOBAL wsrep_desync = 0")


def patroni_settings(host: str, etcd_address: str, data: str) -> dict[str, object]:
    return {
        "scope": "test",
        "name": host,
        "etcd3": {"host": etcd_address},
        "restapi": {"listen": f"{host}:8008", "connect_address": f"{host}:8008"},
        "bootstrap": {"dcs": {"loop_wait": 1}},
        "postgresql": {
            "listen": f"{host}:5432",
            "connect_address": f"{host}:5432",
            "bin_dir": str(max(Path("/usr/lib/postgresql").glob("*/bin"))),
            "data_dir": f"{data}/{host}",
            "pgpass": f"{data}/{host}.pgpass",
            "authentication": {
                "superuser": {"username": "postgres"},
                "replication": {"username": "replicator"},
            },
            "parameters": {"unix_socket_directories": ""},
            "pg_hba": ["host all all all trust", "host replication all all trust"],
        },
    }


def postgresql(site: Site, folder: Path) -> None:
    with contextlib.ExitStack() as stack:
        # PostgreSQL doesn't run as root, and no other user can enter `folder`.
        data = stack.enter_context(tempfile.TemporaryDirectory())
        shutil.chown(data, "postgres")
        etcd_address = f"{site.server_host}:{stack.enter_context(etcd.server(site, folder))}"
        for host, role in ((FIRST, "primary"), (SECOND, "replica")):
            settings = Path(data, f"{host}.yaml")
            settings.write_text(json.dumps(patroni_settings(host, etcd_address, data)))
            log = folder / f"{host}.log"
            patroni = stack.enter_context(
                program(["patroni", settings], log, user="postgres", cwd=data)
            )
            # PostgreSQL leaves the process group, so Patroni has to stop it.
            stack.callback(patroni.wait)
            stack.callback(patroni.terminate)
            url = f"http://{host}:8008/{role}"
            until(lambda url=url: run("curl", "-sf", url), START_S, url)
        port = stack.enter_context(balancer(folder, "postgresql"))

        def ask_address() -> str:
            return run(
                "psql", f"postgresql://postgres@127.0.0.1:{port}", "-Atc", "SHOW listen_addresses"
            )

        expect_only(FIRST, ask_address)
        run("curl", f"http://{FIRST}:8008/switchover", "-d", json.dumps({"leader": FIRST}))
        until(lambda: run("curl", "-sf", f"http://{FIRST}:8008/replica"), START_S, "the switchover")
        expect_only(SECOND, ask_address)


RECIPES = {"postgresql": postgresql, "mariadb": mariadb, "galera": galera, "redis": redis}
