"""Helpers for commands that query nodes: finding the nodes, sending requests, and exit codes."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, Generic, Self, TypeVar
from urllib.parse import urlsplit

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, Access, AdminUrl
from gslb.common import json_documents, packaged_data
from gslb.common.json_documents import JsonObject
from gslb.config.files.zone_cache import NoZones
from gslb.config.load import NAME_FOLDER, load
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, GslbError

T = TypeVar("T")

EXIT_OK = 0
EXIT_FAILURE = 1  # a negative result: an alert is firing, no node is running, something differs
EXIT_ERROR = 2  # invalid arguments or configuration, or a node refused the request

HEDGE_S = 0.3  # how long to wait for a node before also querying the next one


def load_usable(directory: Path) -> Config:
    """Load the valid parts of a configuration, and print a warning for each error.

    Nodes may still be running with an older configuration, so errors must not disable the commands.

    Raises:
        ConfigError: If no part of the configuration is usable.
    """
    refuse_sample_for_operator(directory)
    if directory == packaged_data.regions_directory():
        click.echo(
            f"gslb: no regions/ directory here, using the included sample: {NAME_FOLDER}",
            err=True,
        )
    try:
        return load(directory, environment=dict(os.environ), zones=NoZones())
    except ConfigError as error:
        if not isinstance(error.usable, Config):
            raise
        for problem in error.problems:
            click.echo(f"warning: {problem}", err=True)
        return error.usable


def refuse_sample_for_operator(directory: Path) -> None:
    """Raise `GslbError` if the command would use the sample, although the user has a cluster."""
    if directory == packaged_data.regions_directory() and find_access(directory):
        raise GslbError(f"this command doesn't use {ACCESS_FILE}: run it on the host of a node")


def find_access(directory: Path) -> Access | None:
    """Read the operator's access file, if there is one.

    The file is beside the configuration directory, so that ``--config`` always selects the cluster.
    Without a configuration, it is in the current directory.
    """
    if named := os.environ.get("GSLB_ACCESS_FILE"):
        return Access.read(Path(named))
    is_sample = directory == packaged_data.regions_directory()
    file = Path(ACCESS_FILE) if is_sample else directory / ".." / ACCESS_FILE
    return Access.read(file) if os.access(file, os.R_OK) else None


def node_urls(directory: Path, node: str | None, *, as_json: bool = True) -> Mapping[str, AdminUrl]:
    """Return the admin URLs for a command that concerns the whole cluster, by name.

    They are those of the access file, or else as for `configured_urls`.
    """
    if access := find_access(directory):
        if not node:
            return access.urls
        for listed in access.urls.values():
            if listed.url == node:
                return client.named(listed, as_json=as_json)
    return configured_urls(directory, node, as_json=as_json)


def edge_urls(directory: Path, node: str | None) -> list[AdminUrl]:
    """Return the admin URLs for a request that only edges answer. See `node_urls`."""
    if node or find_access(directory):
        return list(node_urls(directory, node).values())
    return list(client.edge_urls(load_usable(directory)).values())


def configured_urls(directory: Path, node: str | None, *, as_json: bool = True) -> dict[str, str]:
    """Return the admin URLs of all nodes by name, or only that of ``node`` (see `client.named`)."""
    if node:
        return client.named(node, as_json=as_json)
    return client.admin_urls(load_usable(directory))


@dataclass(frozen=True, slots=True)
class Failure:
    """A request to a node that failed.

    Attributes:
        message: The error.
        is_not_running: Whether the connection was refused.
    """

    message: str
    is_not_running: bool = False


@dataclass(slots=True)
class Responses(Generic[T]):
    """The outcome of one request to several nodes, by node name.

    Attributes:
        received: The successful responses.
        failures: The requests that failed.
        documents: Both of them as JSON, for ``--json``.
    """

    received: dict[str, T] = field(default_factory=dict)
    failures: dict[str, Failure] = field(default_factory=dict)
    documents: dict[str, JsonObject] = field(default_factory=dict)

    def add(self, name: str, document: JsonObject, response_type: type[T]) -> None:
        """Record the response of a node. An invalid one counts as a failure."""
        try:
            self.received[name] = client.parse(response_type, document, name)
        except client.InvalidResponse as error:
            self.add_failure(name, error)
        else:
            self.documents[name] = document

    def add_failure(self, name: str, error: GslbError) -> None:
        """Record that the request to a node failed."""
        is_not_running = isinstance(error, client.NodeUnreachable) and error.is_refused
        self.failures[name] = Failure(str(error), is_not_running)
        self.documents[name] = {"error": str(error)}
        if is_not_running:
            self.documents[name]["not_running"] = True

    def show(self, print_text: Callable[[Self], object], *, as_json: bool) -> None:
        """Print the responses as JSON, or as text by calling ``print_text``."""
        show(self.documents, lambda _: print_text(self), as_json=as_json)


def request_all(
    urls: Mapping[str, AdminUrl],
    path: str,
    response_type: type[T],
    *,
    strict: bool = False,
    **options: Any,
) -> Responses[T]:
    """Send a request to each node in turn.

    Args:
        urls: The admin URLs by node name.
        path: The path in the admin API.
        response_type: The type of a successful response.
        strict: Whether to raise an exception if a node refuses the request.
        **options: Passed to `client.request_json`.

    Raises:
        NodeRefused: If a node refuses the request and ``strict`` is set.
    """
    responses = Responses[T]()
    for name, url in urls.items():
        try:
            responses.add(name, client.request_json(url, path, **options), response_type)
        except (client.NodeUnreachable, client.InvalidResponse) as error:
            responses.add_failure(name, error)
        except client.NodeRefused as error:
            if strict:
                raise
            responses.add_failure(name, error)
    return responses


def request_first(urls: Mapping[str, AdminUrl], path: str, response_type: type[T]) -> Responses[T]:
    """Send a request to nodes until one responds, starting with those on this host.

    While there is no response, another node is tried every `HEDGE_S` seconds.

    Returns:
        The first successful response, if any, and the failures before it.
    """
    waiting = sorted(urls.items(), key=lambda item: not _is_local(item[1]))
    responses = Responses[T]()
    results: SimpleQueue[tuple[str, JsonObject | GslbError]] = SimpleQueue()

    def send(name: str, url: AdminUrl) -> None:
        try:
            results.put((name, client.request_json(url, path)))
        except GslbError as error:
            results.put((name, error))

    while not responses.received and len(responses.failures) < len(urls):
        if waiting:
            Thread(target=send, args=waiting.pop(0), daemon=True).start()
        with contextlib.suppress(Empty):
            name, result = results.get(timeout=HEDGE_S if waiting else None)
            if isinstance(result, GslbError):
                responses.add_failure(name, result)
            else:
                responses.add(name, result, response_type)
    return responses


def _is_local(url: AdminUrl) -> bool:
    """Return whether the host of a URL is an address of this machine."""
    host = urlsplit(str(url)).hostname or ""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as sock:
            sock.bind((host, 0))
    except OSError:
        return False
    return True


def show(answer: T, print_text: Callable[[T], object], *, as_json: bool) -> None:
    """Print a response as JSON, or as text by calling ``print_text`` with it."""
    if as_json:
        click.echo(json_documents.dumps(answer, indent=2))
    else:
        with formatting():
            print_text(answer)


@contextlib.contextmanager
def formatting() -> Iterator[None]:
    """Raise `GslbError` if a number has the right type but makes no sense, like the time 1e300."""
    try:
        yield
    except (ArithmeticError, ValueError, OSError) as error:
        if isinstance(error, OSError) and error.errno != errno.EOVERFLOW:
            raise  # such as a closed pipe
        raise GslbError(f"a value can't be displayed ({error}); --json shows it") from error
