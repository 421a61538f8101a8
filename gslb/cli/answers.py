"""Helpers for commands that query nodes: sending requests, printing, and exit codes."""

import contextlib
import errno
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, Self
from urllib.parse import urlsplit

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, AdminUrl
from gslb.admin.responses import ErrorResponse
from gslb.balancer.own_address import is_loopback
from gslb.cli.layout import verbatim
from gslb.common import json_documents
from gslb.common.json_documents import JsonObject
from gslb.errors import GslbError
from gslb.model import UNIX

EXIT_OK = 0
EXIT_FAILURE = 1  # a negative result: an alert is firing, no node is running, something differs
EXIT_ERROR = 2  # invalid arguments or configuration, or a node refused the request

HEDGE_S = 0.3  # how long to wait for a node before also querying the next one


class Ended(GslbError):
    """Ends a command with an exit code and a summary."""

    def __init__(self, code: int, summary: str) -> None:
        self.code = code
        super().__init__(summary)


@dataclass(frozen=True, slots=True)
class Failure:
    """A request to a node that failed.

    Attributes:
        message: The error.
        is_not_running: Whether the connection was refused.
        is_denied: Whether the caller lacks the permission.
        is_stopped_here: Whether it was refused at an address of this host.
        is_loopback: Whether every host has that address, so the node may belong to another one.
    """

    message: str
    is_not_running: bool = False
    is_denied: bool = False
    is_stopped_here: bool = False
    is_loopback: bool = False


@dataclass(slots=True)
class Responses[T]:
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

    def add_failure(self, name: str, error: GslbError, url: AdminUrl | None = None) -> None:
        """Record that the request to a node failed."""
        is_not_running = isinstance(error, client.NodeUnreachable) and error.is_refused
        is_denied = isinstance(error, client.NodeRefused) and error.status in {401, 403}
        # The edges of an access file are elsewhere, even if a tunnel on this host leads to them.
        is_here = is_not_running and isinstance(url, str) and is_local(url)
        at_loopback = is_here and is_loopback(urlsplit(str(url)).hostname or "")
        self.failures[name] = Failure(str(error), is_not_running, is_denied, is_here, at_loopback)
        self.documents[name] = {"error": str(error)}
        if is_not_running:
            self.documents[name]["not_running"] = True

    def show(self, print_text: Callable[[Self], object], *, as_json: bool) -> None:
        """Print the responses as JSON, or as text by calling ``print_text``."""
        show(self.documents, lambda _: print_text(self), as_json=as_json)


def request_all[T](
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
        except client.RequestFailed as error:
            if strict and isinstance(error, client.NodeRefused):
                raise
            responses.add_failure(name, error, url)
    return responses


def request_first[T](
    urls: Mapping[str, AdminUrl], path: str, response_type: type[T]
) -> Responses[T]:
    """Send a request to nodes until one responds, starting with those on this host.

    While there is no response, another node is tried every `HEDGE_S` seconds.

    Returns:
        The first successful response, if any, and the failures before it.
    """
    waiting = sorted(urls.items(), key=lambda item: not is_local(item[1]))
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
                responses.add_failure(name, result, urls[name])
            else:
                responses.add(name, result, response_type)
    return responses


def request_any[T](
    urls: Iterable[AdminUrl], path: str, response_type: type[T], **options: Any
) -> T:
    """Send a request that is expensive, or changes something, to the first node that responds.

    Raises:
        NodeUnreachable: If none does.
    """
    errors = []
    remedy = f"run the command at an edge or beside {ACCESS_FILE}, or use --node"
    for url in urls:
        try:
            return client.request(url, path, response_type, **options)
        except client.NodeUnreachable as error:
            errors.append(str(error))
            if not is_local(url):
                remedy = "if the hosts are new, run `gslb hosts install` first"
    raise client.NodeUnreachable("; ".join([*errors, remedy]))


def run_together[A, T](work: Callable[[A], T], items: Sequence[A]) -> list[T | GslbError]:
    """Send the requests for each item in a thread of its own. Return the results in order."""
    results: list[T | GslbError] = [GslbError("no result")] * len(items)
    ended: SimpleQueue[None] = SimpleQueue()

    def run(index: int) -> None:
        try:
            results[index] = work(items[index])
        except GslbError as error:
            results[index] = error
        finally:
            ended.put(None)

    for index in range(len(items)):
        Thread(target=run, args=(index,), daemon=True).start()
    for _ in items:
        ended.get()
    return results


def is_local(url: AdminUrl) -> bool:
    """Return whether the host of a URL is an address of this machine."""
    if str(url).startswith(UNIX):
        return True
    host = urlsplit(str(url)).hostname or ""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as sock:
            sock.bind((host, 0))
    except OSError:
        return False
    return True


def show[T](answer: T, print_text: Callable[[T], object], *, as_json: bool) -> None:
    """Print a response as JSON, or as text by calling ``print_text`` with it."""
    if as_json:
        verbatim(json_documents.dumps(answer, indent=2))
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


def problems_of(error: GslbError) -> list[str]:
    """Return the errors in the configuration that a node's refusal lists, if any."""
    if not isinstance(error, client.NodeRefused):
        return []
    try:
        response = client.parse(ErrorResponse, error.body, "the node")
    except client.InvalidResponse:
        return []  # for example the response of a proxy
    return [problem.text for problem in response.problems]
