"""``gslb domains`` and its subcommands, for services with `customer_domains`."""

import datetime as dt
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import batched
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE
from gslb.admin.operators import DOMAIN, DOMAINS, SERVICE_DOMAIN, SERVICE_DOMAINS
from gslb.cli.answers import EXIT_ERROR, EXIT_OK, formatting, run_together, show
from gslb.cli.cluster import edge_urls
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import has_subcommand, node_options
from gslb.common.json_documents import dumps
from gslb.control.domains.names import domain_name
from gslb.control.domains.responses import PAGE_MAX, DomainDetails, DomainPage, RemovedDomain
from gslb.errors import GslbError

TIMEOUT_S = 15.0  # a change waits for the disk, and perhaps for other edges
PATIENCE_S = 10.0  # an edge refuses changes for some seconds after its start
NO_EDGE = f"run the command at an edge or beside {ACCESS_FILE}, or use --node"
CONCURRENT_MAX = 32  # half of what an edge allows one caller
# After these, the next name may still succeed.
_ABOUT_ONE_NAME = frozenset({HTTPStatus.BAD_REQUEST, HTTPStatus.CONFLICT})


@dataclass(frozen=True, slots=True)
class DomainResults:
    """The result for each name, and why the others have failed."""

    domains: list[DomainDetails | RemovedDomain] = field(default_factory=list)
    errors: dict[str, str] = field(default_factory=dict)


class _Edges:
    """Sends requests to the edge that has last responded, so a dead one delays only the first."""

    def __init__(self, directory: Path, node: str | None) -> None:
        self._urls = edge_urls(directory, node)

    def request[T](self, path: str, response_type: type[T], **options: Any) -> T:
        """All requests are idempotent, so they may be repeated at another edge."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            unreachable, busy = [], []
            for url in self._urls:
                try:
                    result = client.request(
                        url, path, response_type, timeout_s=TIMEOUT_S, **options
                    )
                except client.NodeUnreachable as error:
                    unreachable.append(str(error))
                except client.NodeRefused as error:
                    if error.status != HTTPStatus.SERVICE_UNAVAILABLE:
                        raise
                    busy.append(str(error))
                else:
                    self._urls = list(dict.fromkeys([url, *self._urls]))
                    return result
            if not busy or time.monotonic() >= deadline:
                raise GslbError("; ".join([*unreachable, *(busy or [NO_EDGE])]))
            time.sleep(1)

    def change[T](self, method: str, name: str, service: str, response_type: type[T]) -> T:
        path = SERVICE_DOMAIN.format(service=quote(service, safe=""), domain=name)
        return self.request(path, response_type, method=method, author=client.operator())


@click.group(invoke_without_command=True)
@click.option("--service", metavar="SERVICE", help="List only the domains of this service.")
@node_options
def domains(service: str | None, directory: Path, node: str | None, as_json: bool) -> int | None:
    """List customers' domains, each with its service, its state and the reason.

    Exits with 0 whatever their states, since most faults are in the customers' own DNS.
    """
    if has_subcommand():
        return None
    edges = _Edges(directory, node)
    path = SERVICE_DOMAINS.format(service=quote(service, safe="")) if service else DOMAINS
    found: list[DomainDetails] = []
    is_current = True
    cursor: str | None = ""
    while cursor is not None:
        page = edges.request(path, DomainPage, after=cursor, limit=str(PAGE_MAX))
        found += page.domains
        is_current &= page.is_current
        cursor = page.next
    show(DomainPage(domains=found, is_current=is_current), _print_domains, as_json=as_json)
    return EXIT_OK


def _print_domains(page: DomainPage) -> None:
    """Print a line for each domain, however long, so that `grep` finds all of it."""
    rows = [(one.name, one.service, one.state, _remarks(one)) for one in page.domains]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ("   ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows)
    verbatim("\n".join(lines) or "There are no domains.")
    if not page.is_current:
        echo("warning: the edge may lack recent changes at others: see `gslb status`", err=True)


def _remarks(domain: DomainDetails) -> str:
    if domain.state != "active" or domain.expires_unix_s is None:
        return domain.reason
    until = dt.datetime.fromtimestamp(domain.expires_unix_s, dt.UTC).date()
    return "; ".join(filter(None, (f"certificate until {until}", domain.reason)))


@domains.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--service", required=True, metavar="SERVICE", help="The service that serves them.")
@node_options
def add(
    names: Sequence[str], service: str, directory: Path, node: str | None, as_json: bool
) -> int:
    """Add domains to a service that has `customer_domains: true`.

    Each gets a certificate once its DNS leads to the service. Exits with 0 if the service now has
    all of them, and with 2 if one was refused. The others are added nevertheless.
    """
    edges = _Edges(directory, node)
    return _change(
        names, lambda name: edges.change("PUT", name, service, DomainDetails), as_json=as_json
    )


@domains.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--service", metavar="SERVICE", help="Remove them only from this service.")
@node_options
def remove(
    names: Sequence[str], service: str | None, directory: Path, node: str | None, as_json: bool
) -> int:
    """Stop serving domains, and delete their certificates and keys.

    Exits with 0 also if a domain was removed before, and with 2 if another service has it.
    """
    edges = _Edges(directory, node)

    def service_of(name: str) -> str | None:
        try:
            return edges.request(DOMAIN.format(domain=name), DomainDetails).service
        except client.NodeRefused as error:
            if error.status != HTTPStatus.NOT_FOUND or error.body.get("field") != "domain":
                raise
            return None

    def remove_one(name: str) -> RemovedDomain:
        if (owner := service or service_of(name)) is None:
            return RemovedDomain(name, "", removed=False)
        result = edges.change("DELETE", name, owner, RemovedDomain)
        if not result.removed and (other := service_of(name)):
            message = f"{name} isn't removed, because it is a domain of {other}"
            raise client.NodeRefused(message, HTTPStatus.CONFLICT, {})
        return result

    return _change(names, remove_one, as_json=as_json)


def _change(
    names: Sequence[str], send: Callable[[str], DomainDetails | RemovedDomain], *, as_json: bool
) -> int:
    """Print the results as they arrive. An error that isn't about its name ends the command."""
    changes = DomainResults()
    for batch in batched(dict.fromkeys(names), CONCURRENT_MAX, strict=False):
        is_fatal = False
        results = run_together(lambda text: send(domain_name(text)), batch)
        for text, result in zip(batch, results, strict=True):
            if isinstance(result, GslbError):
                changes.errors[text] = str(result)
                is_fatal |= getattr(result, "status", None) not in _ABOUT_ONE_NAME
            else:
                changes.domains.append(result)
                if not as_json:
                    with formatting():
                        echo(_describe(result))
        for message in dict.fromkeys(changes.errors.get(text) for text in batch):
            if message:
                echo(f"gslb: {message}", err=True)
        if is_fatal:
            break
    if as_json:
        verbatim(dumps(changes, indent=2))
    return EXIT_ERROR if changes.errors else EXIT_OK


def _describe(result: DomainDetails | RemovedDomain) -> str:
    if isinstance(result, DomainDetails):
        state = {"failed": "has failed", "conflict": "has a conflict"}.get(result.state)
        return f"{result.name} {state or f'is {result.state}'}: {_remarks(result)}".removesuffix(
            ": "
        )
    if result.removed:
        return f"{result.name} is removed from {result.service}"
    return f"{result.name} is not a domain of {result.service or 'any service'}"
