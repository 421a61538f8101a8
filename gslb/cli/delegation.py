"""``gslb delegation``, ``audit`` and ``import``: commands for parent zones and other providers."""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import urlsplit

import click

from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.options import DIRECTORY, FILE, OWN_DIRECTORY, json_option, own_config_option
from gslb.common import packaged_data
from gslb.common.json_documents import dumps
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.zone_names import by_zone, nameservers
from gslb.config.load import load, read_text
from gslb.config.schema.config import Config
from gslb.config.schema.services import ServiceSection
from gslb.errors import ConfigError, GslbError, UnknownName
from gslb.model import Location, service_of
from gslb.steering.geo.database import Database
from gslb.steering.policies.weighted import Weighted
from gslb.tools.audit.queries import look_up, use_resolver
from gslb.tools.audit.report import build_audit, format_audit
from gslb.tools.delegation.findings import Delegation, find_problems
from gslb.tools.delegation.formats import FORMATS, zone_file
from gslb.tools.delegation.models import DelegationRecords, DelegationReport, QueriedServers
from gslb.tools.delegation.parent_records import (
    alias_records,
    aliased,
    delegation_records,
    parent_zone,
)
from gslb.tools.delegation.queries import observe
from gslb.tools.migration import route53
from gslb.tools.migration.conversion import ImportedZone, convert
from gslb.tools.migration.files import ExistingFolder, config_files
from gslb.tools.migration.folder import add_to_folder, read_folder, write_files
from gslb.tools.migration.health_checks import HealthChecks
from gslb.tools.migration.master_file import read_master_file
from gslb.tools.migration.notes import ImportNotes

ZONE_BYTES_MAX = 64 << 20
PLACEHOLDERS = ("192.0.2.1", "192.0.2.2")  # reserved for documentation (RFC 5737)

parent_option = click.option(
    "--parent",
    metavar="ADDRESS[:PORT]",
    help="A name server of the parent zone [default: looked up in DNS].",
)


@click.command()
@click.argument("zone")
@click.option(
    "--format",
    "output_format",
    type=click.Choice(["zone", "route53", "terraform"]),
    default="zone",
    show_default=True,
    help="The output format: a zone file, JSON for the AWS CLI, or Terraform.",
)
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
@own_config_option
@json_option
def delegation(
    zone: str,
    output_format: str,
    cname: bool,
    verify: bool,
    parent: str | None,
    directory: Path,
    as_json: bool,
) -> int:
    """Print the records that the parent zone needs for ZONE.

    With --verify, exits with 0 if the delegation is correct, otherwise with 1.
    """
    expected, services = configured(directory, zone)
    if verify or parent:
        return _verify(expected, parent, as_json=as_json)
    _print_records(expected, services, output_format, cname=cname, as_json=as_json)
    return EXIT_OK


def configured(directory: Path, name: str) -> tuple[Delegation, list[str]]:
    """Return the delegation that the configuration requires for a zone, and the zone's services.

    Raises:
        UnknownName: If the zone is not configured.
    """
    config = load(directory, environment=None)  # an operator's machine has no secrets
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
    expected = Delegation(
        zone, nameservers(section, zone), int(section.ttl), steady, unlisted, is_unsigning
    )
    return expected, services


def _answers_vary(config: Config, service: ServiceSection) -> bool:
    """Return whether edges may give the same client different answers.

    They may if answers rotate, or if each edge resolves a region's host name itself.
    """
    for chain in (service.steering, *service.by_location.rule().values()):
        if any(isinstance(policy, Weighted) and policy.by == "answer" for policy in chain):
            return True
    return any(config.regions[region].named_targets for region in service.regions)


# The records


def _print_records(
    expected: Delegation, services: Iterable[str], output_format: str, *, cname: bool, as_json: bool
) -> None:
    zone = expected.zone
    parent = parent_zone(zone)
    records = delegation_records(zone, expected.nameservers, expected.ttl_s)
    aliases = list(alias_records(zone, services))
    if as_json:
        click.echo(dumps(DelegationRecords(zone, parent, records, aliases), indent=2))
        return
    if not parent and (cname or output_format != "zone"):
        raise GslbError(
            f"{zone} is a registered domain: its name servers are set at the registrar, not in a "
            f"zone; `gslb delegation {zone}` shows them"
        )
    if cname and not aliases:
        raise GslbError(f"no service is below {zone}, so there is no name for a CNAME")
    if cname or output_format != "zone":
        click.echo(FORMATS[output_format](aliases if cname else records))
        for record in expected.unlisted if cname else ():
            click.echo(
                f"First add {record.owner} to the `aliases` of the service {aliased(record)}.",
                err=True,
            )
        return
    click.echo(_heading(expected, parent))
    click.echo(zone_file(records))
    if aliases:
        click.echo(
            "\n"
            f"; Then move the clients of {parent} to gslb, one name at a time: add the name to "
            "the `aliases`\n"
            "; of its service, and replace all records at that name with the one below. To roll "
            "back,\n"
            "; restore them. --cname prints only these lines."
        )
        click.echo("\n".join(f"; {line}" for line in zone_file(aliases).splitlines()))


def _heading(expected: Delegation, parent: str) -> str:
    lines = [
        f"; Add these records to the zone {parent}. They delegate {expected.zone} to the edges."
    ]
    if not parent:
        lines = [
            (
                f"; {expected.zone} is a registered domain: enter these name servers at your "
                "registrar,"
            ),
            "; with their addresses (glue records, also called host records).",
        ]
    outside = [host for host, addresses in expected.nameservers.items() if not addresses]
    if outside:
        lines.append(
            f"; {', '.join(outside)}: the addresses belong to another zone, and must exist there."
        )
    return "\n".join(lines)


# Verification


def _verify(expected: Delegation, parent: str | None, *, as_json: bool) -> int:
    """Check the delegation in DNS, print the findings, and return the exit code."""
    observed = asyncio.run(observe(expected, server_address(parent) if parent else None))
    problems = find_problems(expected, observed.parents, observed.ours, observed.unresolved)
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
        click.echo(f"{label} {problem.message}{servers}\n  remedy: {problem.remedy}")
    queried = report.queried
    if queried.no_route:
        skipped = ", ".join(queried.no_route)
        click.echo(f"not queried, since this machine has no route to them: {skipped}")
    parents = f"{len(queried.parent)} of the parent zone {report.parent}".rstrip()
    outcome = click.style("no problems", fg="green") if report.ok else "see above"
    click.echo(
        f"{report.zone}: {outcome} (servers queried: {parents}, {len(queried.ours)} of ours)"
    )


# gslb audit


@click.command()
@click.argument("name")
@click.option(
    "--resolver",
    metavar="ADDRESS[:PORT]",
    help="The resolver that looks up the name servers [default: the system's].",
)
@click.option(
    "--all", "show_all", is_flag=True, help="Show all risks, even if they need more than 20 lines."
)
@json_option
def audit(name: str, resolver: str | None, show_all: bool, as_json: bool) -> int:
    """Estimate how long users would wait if an address of NAME failed.

    NAME is any host name, such as www.example.com; it doesn't have to use gslb, and no
    configuration is needed. Sends three queries to each name server of its zone, and changes
    nothing.

    Exits with 1 if a risk is found, otherwise with 0.
    """
    if resolver:
        use_resolver(*server_address(resolver))
    report = build_audit(asyncio.run(look_up(name)), _location)
    if as_json:
        click.echo(dumps(report, indent=2))
    else:
        click.echo("\n".join(format_audit(report, show_all=show_all)))
    return EXIT_FAILURE if report.risks else EXIT_OK


# gslb import


@click.command("import")
@click.argument("file", type=FILE)
@click.option(
    "--into",
    type=DIRECTORY,
    default=OWN_DIRECTORY,
    show_default=True,
    help="A new directory, or an existing configuration to add the zone to.",
)
@click.option(
    "--zone", metavar="NAME", help="The zone of a master file [default: from its SOA record]."
)
@click.option(
    "--nameserver",
    "nameservers",
    multiple=True,
    metavar="NAME=ADDRESS",
    help=(
        "An edge, such as ns1=192.0.2.53; repeatable [default: those of the first configured zone]."
    ),
)
@click.option("--health-checks", type=FILE, help="The output of `aws route53 list-health-checks`.")
@click.option(
    "--check",
    "replacements",
    multiple=True,
    metavar="TARGET=URL",
    help=(
        "A health check to use where only AWS knows the health. TARGET is an alias target or the "
        "ID of a Route 53 health check, and may contain *; repeatable."
    ),
)
@click.option(
    "--accept",
    "accepted",
    multiple=True,
    metavar="NAME",
    help="Import this name even if its answers would differ; repeatable.",
)
@click.option("--accept-all", is_flag=True, help="Like --accept, for all names.")
def import_(
    *,
    file: Path,
    into: Path,
    zone: str | None,
    nameservers: tuple[str, ...],
    health_checks: Path | None,
    replacements: tuple[str, ...],
    accepted: tuple[str, ...],
    accept_all: bool,
) -> int:
    """Create a configuration from a master file or a Route 53 export.

    FILE is an RFC 1035 master file, or the output of `aws route53 list-resource-record-sets`. If
    the answers for a name would differ, nothing is written unless you accept that name. After the
    import, compare the answers: see gslb plan --help.
    """
    folder = read_folder(into)
    text = _read_file(file)
    notes = ImportNotes(accepted, accept_all=accept_all)
    if text.lstrip()[:1] in {"{", "["}:
        checks = None
        if health_checks:
            checks = route53.read_health_checks(_read_file(health_checks), str(health_checks))
        record_sets = route53.read_record_sets(text, str(file))
        imported = convert(record_sets, HealthChecks(checks, replacements), folder.regions, notes)
    else:
        imported = read_master_file(file, text, zone, notes)
    if notes.errors:
        for error in notes.errors:
            click.echo(f"error: {error}", err=True)
        raise GslbError(
            "nothing was written, since answers would differ: fix the errors, or use --accept NAME"
        )
    servers = _nameservers(nameservers, imported, folder, notes)
    files = config_files(imported, folder, servers, _location, notes, file.name)
    for note in notes:
        click.echo(f"note: {note}")
    if folder.main:
        config = add_to_folder(into, files)
    else:
        write_files(into, files)
        try:
            config = load(into, environment=None)
        except ConfigError:
            click.echo(
                f"gslb: {into} was written, but has errors: fix them, and run gslb check",
                err=True,
            )
            raise
    for note in config.zone_notes:
        click.echo(f"note: {note}")
    counts = (
        f"{len(imported.records)} records, {len(imported.services)} services, "
        f"{len(imported.regions)} regions"
    )
    click.echo(f"{into} has {imported.name}: {counts}")
    return EXIT_OK


def _read_file(file: Path) -> str:
    try:
        return read_text(file, ZONE_BYTES_MAX).removeprefix("\ufeff")
    except ValueError as error:
        raise GslbError(str(error)) from None


def _nameservers(
    options: tuple[str, ...], zone: ImportedZone, folder: ExistingFolder, notes: ImportNotes
) -> dict[str, tuple[str, ...]]:
    """Return the addresses of the zone's name servers, by name.

    They come from the ``--nameserver`` options, or else from the existing configuration. Without
    either, they are placeholders with names that the zone doesn't use.
    """
    servers: dict[str, tuple[str, ...]] = {}
    for option in options:
        name, equals, address = option.partition("=")
        if not equals:
            raise GslbError(f"--nameserver {option!r}: write it as ns1=192.0.2.53")
        name = name.removesuffix(f".{zone.name}")
        servers.setdefault(name, ())
        if address:
            servers[name] += (address,)
    if servers:
        return servers
    if folder.nameservers:
        if folder.has_secondaries:
            notes.add(
                "`nameservers` are those of the first zone, which has secondaries: remove their "
                f"names, or set up `secondaries` for {zone.name}, too"
            )
        return {f"{host}.": () for host in folder.nameservers}

    taken = {record.owner for record in zone.records} | zone.services.keys()
    candidates = (f"ns{number}" for number in range(1, len(taken) + 3))
    unused = (name for name in candidates if f"{name}.{zone.name}" not in taken)
    notes.add(
        f"set `nameservers` to the addresses of your edges: {' and '.join(PLACEHOLDERS)} are "
        "placeholders"
    )
    return {name: (address,) for name, address in zip(unused, PLACEHOLDERS, strict=False)}


def _location(target: str) -> Location | None:
    """Look up an address in the bundled GeoIP database. Return None for a host name."""
    try:
        address = ipaddress.ip_address(target)
    except ValueError:
        return None
    database = Database(packaged_data.geo_database(), mapped=True)
    location, _ = database.lookup(int(address), address.version)
    return location
