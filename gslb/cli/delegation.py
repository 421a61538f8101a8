"""``gslb zone delegation``: prints and verifies the records that the parent zone needs."""

import asyncio
import ipaddress
import itertools
from pathlib import Path
from urllib.parse import urlsplit

import click

from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import current_texts
from gslb.cli.layout import columns, echo, verbatim, wrap
from gslb.cli.options import config_option, json_option
from gslb.common.json_documents import dumps
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.zone_names import by_zone, nameservers
from gslb.config.load import load_settings
from gslb.config.schema.config import Config
from gslb.config.schema.services import ServiceSection
from gslb.errors import GslbError, UnknownName
from gslb.model import service_of
from gslb.model.regions import family_of
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.weighted import Weighted
from gslb.tools.delegation.findings import Delegation, find_problems
from gslb.tools.delegation.models import DelegationRecords, DelegationReport, QueriedServers
from gslb.tools.delegation.parent_records import (
    alias_records,
    aliased,
    delegation_records,
    parent_zone,
    zone_file,
)
from gslb.tools.delegation.queries import observe

parent_option = click.option(
    "--parent",
    metavar="ADDRESS[:PORT]",
    help="A name server of the parent zone [default: looked up in DNS].",
)


@click.command()
@click.argument("zone")
@click.option(
    "--cname",
    is_flag=True,
    help="Print a CNAME record for each service, for the parent zone, instead.",
)
@click.option(
    "--verify",
    is_flag=True,
    help="Query the parent zone's name servers and the edges, and report problems.",
)
@parent_option
@config_option
@json_option
def delegation(
    zone: str,
    cname: bool,
    verify: bool,
    parent: str | None,
    directory: Path,
    as_json: bool,
) -> int:
    """Print the records that the parent zone needs for ZONE.

    With --verify, exits with 0 if the delegation is correct, otherwise with 1.
    """
    expected = configured(directory, zone)
    if verify or parent:
        return _verify(expected, parent, as_json=as_json)
    _print_records(expected, cname=cname, as_json=as_json)
    return EXIT_OK


def configured(directory: Path, name: str) -> Delegation:
    """Return the delegation that the configuration requires for a zone.

    Raises:
        UnknownName: If the zone is not configured.
    """
    config = load_settings(current_texts(directory))
    zone = name.lower().removesuffix(".")
    section = config.zones.get(zone)
    if section is None:
        raise UnknownName("zone", name, config.zones)
    services = by_zone(config.services, config.zones)[zone]
    compared = () if section.secondaries else services  # a secondary can't steer
    steady = tuple(name for name in compared if not _answers_vary(config, config.services[name]))
    aliases = {
        alias: name for name, service in config.services.items() for alias in service.aliases
    }
    unlisted = tuple(
        record for record in alias_records(zone, services) if not service_of(record.owner, aliases)
    )
    ring = KeyDirectory(config.secrets.dnssec).find(zone)
    is_unsigning = ring is not None and ring.is_unsigning
    return Delegation(
        zone,
        nameservers(section, zone),
        int(section.ttl),
        steady,
        unlisted,
        is_unsigning,
        tuple(services),
    )


def _answers_vary(config: Config, service: ServiceSection) -> bool:
    """Return whether edges may give the same client different answers.

    They may if the regions rotate, if `limit` leaves room for only some of their IPv4 addresses, or
    if each edge resolves a region's host name itself.
    """
    regions = {name: config.regions[name] for name in service.regions}
    addresses = (
        service.addresses.get(name) or (*region.addresses, *region.literal_targets)
        for name, region in regions.items()
    )
    sizes = sorted((sum(family_of(one) == 4 for one in own) for own in addresses), reverse=True)
    for policy in itertools.chain(service.steering, *service.by_location.rule().values()):
        if isinstance(policy, Weighted) and policy.by == "answer":
            return True
        if isinstance(policy, Limit) and sum(sizes[: policy.regions]) > policy.addresses:
            return True
    return any(region.named_targets for region in regions.values())


# The records


def _print_records(expected: Delegation, *, cname: bool, as_json: bool) -> None:
    zone = expected.zone
    parent = parent_zone(zone)
    records = delegation_records(zone, expected.nameservers, expected.ttl_s)
    aliases = list(alias_records(zone, expected.names))
    if as_json:
        verbatim(dumps(DelegationRecords(zone, parent, records, aliases), indent=2))
        return
    if not parent and cname:
        raise GslbError(
            f"{zone} is a registered domain: its name servers are set at the registrar, not in a "
            f"zone; `gslb zone delegation {zone}` shows them"
        )
    if cname and not aliases:
        raise GslbError(f"no service is below {zone}, so there is no name for a CNAME")
    if cname:
        verbatim(zone_file(aliases))
        for record in expected.unlisted:
            echo(
                f"First add {record.owner} to the `aliases` of the service {aliased(record)}.",
                err=True,
            )
        return
    _print_heading(expected, parent)
    verbatim(zone_file(records))
    if aliases:
        echo()
        _print_comment(
            f"Then move the clients of {parent} to gslb, one name at a time: add the name to the "
            "`aliases` of its service, and replace all records at that name with the one below. "
            "To roll back, restore them. --cname prints only these lines."
        )
        verbatim("\n".join(f"; {line}" for line in zone_file(aliases).splitlines()))


def _print_comment(text: str) -> None:
    """Print a paragraph as a comment of a zone file."""
    verbatim("\n".join(wrap(text, columns(), "; ", "; ")))


def _print_heading(expected: Delegation, parent: str) -> None:
    if parent:
        _print_comment(
            f"Add these records to the zone {parent}. They delegate {expected.zone} to the edges."
        )
    else:
        _print_comment(
            f"{expected.zone} is a registered domain: enter these name servers at your "
            "registrar, with their addresses (glue records, also called host records)."
        )
    if outside := [host for host, addresses in expected.nameservers.items() if not addresses]:
        _print_comment(
            f"{', '.join(outside)}: the addresses belong to another zone, and must exist there."
        )


# Verification


def _verify(expected: Delegation, parent: str | None, *, as_json: bool) -> int:
    """Check the delegation in DNS, print the findings, and return the exit code."""
    observed = asyncio.run(observe(expected, server_address(parent) if parent else None))
    problems = find_problems(
        expected, observed.parents, observed.ours, observed.unresolved, observed.subzones
    )
    queried = QueriedServers(
        parent=[str(server) for server in observed.parents if server.udp],
        ours=[str(server) for server in observed.ours if server.udp],
        no_route=[str(server) for server in (*observed.parents, *observed.ours) if not server.udp],
    )
    report = DelegationReport(not problems, expected.zone, observed.parent, queried, problems)
    show(report, _print_findings, as_json=as_json)
    return EXIT_OK if report.ok else EXIT_FAILURE


def server_address(text: str) -> tuple[str, int]:
    """Parse an IP address with an optional port, which defaults to 53.

    Args:
        text: For example ``192.0.2.1``, ``192.0.2.1:5300``, ``2001:db8::1`` or
            ``[2001:db8::1]:5300``.

    Raises:
        GslbError: If the text is not an address.
    """
    is_bare_ipv6 = text.count(":") > 1 and "]" not in text
    try:
        parts = urlsplit(f"//[{text}]" if is_bare_ipv6 else f"//{text}")
        return str(ipaddress.ip_address(parts.hostname or "")), parts.port or 53
    except ValueError:
        raise GslbError(f"{text!r} is not an address: write 192.0.2.1 or 192.0.2.1:5300") from None


def _print_findings(report: DelegationReport) -> None:
    label = click.style("problem:", fg="red")
    for problem in report.problems:
        servers = f" [{', '.join(problem.servers)}]" if problem.servers else ""
        echo(f"{label} {problem.message}{servers}\n  remedy: {problem.remedy}")
    queried = report.queried
    if queried.no_route:
        skipped = ", ".join(queried.no_route)
        echo(f"not queried, since this machine has no route to them: {skipped}")
    parents = f"{len(queried.parent)} of the parent zone {report.parent}".rstrip()
    outcome = click.style("no problems", fg="green") if report.ok else "see above"
    echo(f"{report.zone}: {outcome} (servers queried: {parents}, {len(queried.ours)} of ours)")
