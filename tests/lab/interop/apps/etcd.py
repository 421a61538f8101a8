"""etcd and its gRPC client, etcdctl."""

import contextlib
import json
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.lab.interop.apps.application import COMMAND_MAX_S, Application, Entry
from tests.support.clusters.default_cluster import START_S, Site, program
from tests.support.clusters.sandbox import free_port, until


@contextlib.contextmanager
def server(site: Site, folder: Path) -> Iterator[int]:
    port = free_port()
    url = f"http://{site.server_host}:{port}"
    command = [
        "etcd",
        "--data-dir",
        folder / "data",
        "--listen-client-urls",
        url,
        "--advertise-client-urls",
        url,
    ]
    health = ["etcdctl", "--endpoints", url, "endpoint", "health"]
    with program(command, folder / "log"):
        until(
            lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0,
            START_S,
            "etcd is up",
        )
        yield port


def etcdctl(entry: Entry) -> list[str | Path]:
    return [
        "etcdctl",
        "--endpoints",
        entry.url,
        "--cacert",
        entry.authority,
        "--command-timeout",
        "60s",
    ]


def put_and_get(entry: Entry) -> None:
    prefix = f"{entry.folder.name}/"
    values = [secrets.token_hex(50_000) for _ in range(10)]
    for number, value in enumerate(values):
        entry.run(*etcdctl(entry), "put", f"{prefix}{number}", value)
    assert (
        entry.run(*etcdctl(entry), "get", "--prefix", "--print-value-only", prefix).split()
        == values
    )


def watch(entry: Entry) -> None:
    """Each change arrives while the stream stays open."""
    key = entry.folder.name
    output = entry.folder / "watch"
    revision = json.loads(entry.run(*etcdctl(entry), "put", "--write-out", "json", key, "first"))[
        "header"
    ]["revision"]
    with program([*etcdctl(entry), "watch", "--rev", str(revision), key], output):
        for value in ("second", "third", "fourth"):
            entry.run(*etcdctl(entry), "put", key, value)
            until(
                lambda value=value: value in output.read_text(),
                COMMAND_MAX_S,
                f"the watch reports {value!r}",
            )
    assert output.read_text().split()[2::3] == ["first", "second", "third", "fourth"], (
        output.read_text()
    )


def error_status(entry: Entry) -> None:
    """An error is a response that has only trailers."""
    command = [*etcdctl(entry), "get", "--rev", "1000000", "key"]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=COMMAND_MAX_S, check=False
    )
    assert "code = OutOfRange" in done.stderr and "is a future revision" in done.stderr, done.stderr


APPLICATION = Application(
    server,
    {"put and get, 1 MB": put_and_get, "watch": watch, "the status of an error": error_status},
    pool={"http2": True},
)
