"""``gslb certificates`` and its subcommands, for listeners with `certificates: auto`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, Responses, request_all, request_any, show
from gslb.cli.cluster import edge_urls, node_urls
from gslb.cli.options import has_subcommand, node_options
from gslb.cli.terminal import escape
from gslb.control.certificates.acme.models import (
    AutomaticCertificate,
    LeakedCertificate,
    PendingOrder,
    RenewalResponse,
)
from gslb.model.units import rough_duration

CA_TIMEOUT_S = 60.0  # the edge may wait for the CA


@dataclass(frozen=True, slots=True)
class CertificateList:
    """The fields of a node's status that this command shows."""

    automatic_certificates: Sequence[AutomaticCertificate] = ()
    certificate_orders: Sequence[PendingOrder] = ()
    leaked_certificates: Sequence[LeakedCertificate] = ()
    acme_account_error: str = ""


@click.group(invoke_without_command=True)
@node_options
def certificates(directory: Path, node: str | None, as_json: bool) -> int | None:
    """Show the automatic certificates, and why one is missing.

    Exits with 0 if all are valid. Exits with 1 if one is missing, has expired, or has leaked and
    isn't revoked yet, or if no node responds.
    """
    if has_subcommand():
        return None
    responses = request_all(node_urls(directory, node, as_json=as_json), "/status", CertificateList)
    responses.show(_print_certificates, as_json=as_json)
    leaks = _leaks(responses)
    are_valid = all(leak.is_revoked for leak in leaks.values()) and all(
        (certificate.expires_in_s or 0) > 0 and (certificate.name, certificate.version) not in leaks
        for response in responses.received.values()
        for certificate in response.automatic_certificates
    )
    return EXIT_OK if responses.received and are_valid else EXIT_FAILURE


def _leaks(responses: Responses[CertificateList]) -> dict[tuple[str, int], LeakedCertificate]:
    """Return them by name and version. Only the edge that an operator has told knows of a leak."""
    return {
        (leak.name, leak.version): leak
        for response in responses.received.values()
        for leak in response.leaked_certificates
    }


def _print_certificates(responses: Responses[CertificateList]) -> None:
    leaks = _leaks(responses)
    render.print_failures(responses)
    rows = render.table("node", "name", "certificate", "next")
    for node, response in responses.received.items():
        orders = {order.name: order for order in response.certificate_orders}
        for certificate in response.automatic_certificates:
            next_step = _next_step(certificate, orders.get(certificate.name))
            validity = _validity(certificate, leaks.get((certificate.name, certificate.version)))
            rows.add_row(escape(node), escape(certificate.name), validity, escape(next_step))
    if rows.rows:
        render.console.print(rows)
    elif responses.received:
        render.console.print("There are no automatic certificates.")
    for node, response in responses.received.items():
        if error := response.acme_account_error:
            render.console.print(escape(f"{node} gets no account at the CA: {error}"))
    for leak in leaks.values():
        if not leak.is_revoked:
            reason = leak.error or "it waits until all nodes use the new one"
            text = f"The leaked certificate for {leak.name} isn't revoked yet: {reason}"
            render.console.print(escape(text))


def _validity(certificate: AutomaticCertificate, leak: LeakedCertificate | None) -> str:
    if leak is not None:
        return "[red]revoked[/]" if leak.is_revoked else "[red]leaked[/]"
    if certificate.expires_in_s is None:
        return "[yellow]missing[/]"
    if certificate.expires_in_s <= 0:
        return "[red]expired[/]"
    left = rough_duration(certificate.expires_in_s)
    if certificate.is_overdue:
        return f"[yellow]overdue[/], valid for {left}"
    return f"[green]valid[/] for {left}"


def _next_step(certificate: AutomaticCertificate, order: PendingOrder | None) -> str:
    if order is None:
        return "a newer one waits for this node's turn" if certificate.has_successor else ""
    if not order.error:
        return "an order is due"
    return f"another attempt in {rough_duration(order.retry_in_s)}: {order.error}"


@certificates.command()
@click.argument("name")
@node_options
def renew(name: str, directory: Path, node: str | None, as_json: bool) -> int:
    """Order a new certificate for NAME now, with a new key.

    This ends the pause after a failed order. Run it at an edge.
    """
    show(request_renewal(name, directory, node, revoke=False), _print_renewal, as_json=as_json)
    return EXIT_OK


@certificates.command()
@click.argument("name")
@node_options
def revoke(name: str, directory: Path, node: str | None, as_json: bool) -> int:
    """Replace the certificate for NAME because its key has leaked, and then revoke it.

    Run it at an edge.
    """
    show(request_renewal(name, directory, node, revoke=True), _print_renewal, as_json=as_json)
    return EXIT_OK


def request_renewal(
    name: str, directory: Path, node: str | None, *, revoke: bool
) -> RenewalResponse:
    """Ask an edge for a new certificate. Raises GslbError."""
    body = {"name": name.lower().removesuffix("."), "revoke": revoke}
    return post_to_edge(edge_urls(directory, node), "/certificates/renew", RenewalResponse, body)


def post_to_edge[T](
    urls: Sequence[AdminUrl], path: str, response_type: type[T], body: Mapping[str, object]
) -> T:
    """Send a change to the first edge that responds. Raises GslbError."""
    body = {**body, "author": client.operator()}
    return request_any(urls, path, response_type, method="POST", body=body, timeout_s=CA_TIMEOUT_S)


def _print_renewal(response: RenewalResponse) -> None:
    then = ", and the old one is revoked after that" if response.will_revoke else ""
    render.console.print(f"A new one will be ordered{then}. To follow this, run: gslb certificates")
