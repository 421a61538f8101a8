"""``gslb certificates`` and its subcommands, for listeners with `certificates: auto`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from gslb.admin import client
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, Responses, request_all, show
from gslb.cli.cluster import edge_urls, node_urls
from gslb.cli.options import node_options
from gslb.cli.terminal import escape
from gslb.control.certificates.acme.models import (
    AutomaticCertificate,
    PendingOrder,
    RenewalResponse,
)
from gslb.errors import GslbError
from gslb.model.units import rough_duration

REVOCATION_TIMEOUT_S = 60.0  # the edge waits for the CA


@dataclass(frozen=True, slots=True)
class CertificateList:
    """The fields of a node's status that this command shows."""

    automatic_certificates: Sequence[AutomaticCertificate] = ()
    certificate_orders: Sequence[PendingOrder] = ()


@click.group(invoke_without_command=True)
@node_options
@click.pass_context
def certificates(
    context: click.Context, /, directory: Path, node: str | None, as_json: bool
) -> int | None:
    """Show the automatic certificates, and why one is missing.

    Exits with 0 if all are valid, and with 1 if one is missing or has expired, or no node responds.
    """
    if context.invoked_subcommand is not None:
        return None
    responses = request_all(node_urls(directory, node, as_json=as_json), "/status", CertificateList)
    responses.show(_print_certificates, as_json=as_json)
    are_valid = all(
        (certificate.expires_in_s or 0) > 0
        for response in responses.received.values()
        for certificate in response.automatic_certificates
    )
    return EXIT_OK if responses.received and are_valid else EXIT_FAILURE


def _print_certificates(responses: Responses[CertificateList]) -> None:
    render.print_failures(responses.failures)
    rows = render.table("node", "name", "certificate", "next")
    for node, response in responses.received.items():
        orders = {order.name: order for order in response.certificate_orders}
        for certificate in response.automatic_certificates:
            next_step = _next_step(certificate, orders.get(certificate.name))
            rows.add_row(
                escape(node), escape(certificate.name), _validity(certificate), escape(next_step)
            )
    if rows.row_count:
        render.console.print(rows)
    elif responses.received:
        render.console.print("There are no automatic certificates.")


def _validity(certificate: AutomaticCertificate) -> str:
    if certificate.expires_in_s is None:
        return "[yellow]missing[/]"
    if certificate.expires_in_s <= 0:
        return "[red]expired[/]"
    return f"[green]valid[/] for {rough_duration(certificate.expires_in_s)}"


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
    show(_request_renewal(name, directory, node, revoke=False), _print_renewal, as_json=as_json)
    return EXIT_OK


@certificates.command()
@click.argument("name")
@node_options
def revoke(name: str, directory: Path, node: str | None, as_json: bool) -> int:
    """Revoke the certificate for NAME because its key has leaked, and replace it.

    Run it at an edge.
    """
    show(_request_renewal(name, directory, node, revoke=True), _print_renewal, as_json=as_json)
    return EXIT_OK


def _request_renewal(
    name: str, directory: Path, node: str | None, *, revoke: bool
) -> RenewalResponse:
    """Send the request to one edge. Raises GslbError."""
    body = {"name": name.lower().removesuffix("."), "revoke": revoke, "author": client.operator()}
    for url in edge_urls(directory, node):
        try:
            return client.request(
                url,
                "/certificates/renew",
                RenewalResponse,
                method="POST",
                body=body,
                timeout_s=REVOCATION_TIMEOUT_S,
            )
        except client.NodeUnreachable:
            if node:
                raise
    raise GslbError(
        "no edge responds: run the command at an edge or beside access.json, or use --node"
    )


def _print_renewal(response: RenewalResponse) -> None:
    if response.revoked:
        render.console.print(f"The certificate for {escape(response.name)} is revoked.")
    render.console.print("A new one will be ordered. To follow this, run: gslb certificates")
