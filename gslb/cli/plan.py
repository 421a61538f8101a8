"""``gslb plan``: previews how a new configuration would affect clients."""

import asyncio
import json
import os
import re
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, request_any
from gslb.cli.cluster import current_texts, find_access, node_urls
from gslb.cli.delegation import parent_option, server_address
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import config_option, json_option, node_option, secrets_option
from gslb.cli.render import console, table
from gslb.cli.terminal import escape
from gslb.common import packaged_data
from gslb.common.json_documents import dumps
from gslb.common.text import counted
from gslb.config.compile.plan import compile_plan
from gslb.config.compile.region_names import direct_addresses
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.config.validate.notes import added_notes, notes
from gslb.control.plans.comparison.answers import SampleAnswers, answers
from gslb.control.plans.comparison.comparison import Comparison, compare, compare_plans
from gslb.errors import ConfigError, ConfigProblem, GslbError
from gslb.health.checks.tcp import TcpCheck
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.timeout import DEFAULT_MAX_S
from gslb.health.regions.region_check import RegionCheck
from gslb.model import GeoSource, OverrideTarget, Plan, ServerTls, host_of
from gslb.model.answer_sample import AnswersResponse
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator
from gslb.tools.delegation.queries import ServerAddress
from gslb.tools.migration.health_checks import ALWAYS_UP
from gslb.tools.migration.zone_comparison import ZoneComparison, compare_zones, resolve_server

ANSWER_MAX_S = 60.0
ADDRESSES_MAX = 32  # the most addresses to probe, over all regions
TIMEOUT_S = DEFAULT_MAX_S  # for each probe

DS_RECORD = (
    "{} has a DS record in its parent zone, but {}: with new NS records, most resolvers would "
    'answer SERVFAIL. See "Move a signed domain" in docs/reference/dnssec.md'
)
COUNTRIES_SHOWN = 3
TTLS_SHOWN = 20
_HOST = re.compile(r"(?=.*[.:])[a-z0-9:.\[\]-]+", re.IGNORECASE).fullmatch


@dataclass(frozen=True, slots=True)
class _Loaded:
    """A configuration, compiled as an edge would.

    ``problems`` are errors that harm clients, but don't keep a node from using the configuration.
    """

    config: Config
    plan: Plan
    locator: Locator
    problems: Sequence[ConfigProblem]


@click.command()
@config_option
@click.option(
    "--against",
    metavar="FOLDER|SERVER",
    help=(
        "The configuration to compare with, or another provider's name server, such as "
        "ns1.example.net or 192.0.2.1:5300 [default: the configuration of a running node]."
    ),
)
@parent_option
@node_option
@secrets_option
@json_option
def plan(
    directory: Path,
    against: str | None,
    parent: str | None,
    node: str | None,
    without_secrets: bool,
    as_json: bool,
) -> int:
    """Preview how a new configuration affects clients, without applying it.

    For each service, shows the share of clients that moves from one region to another, by country.
    Also lists new and removed services, zones and regions, the names that lose their answers, and
    new addresses of regions, which are probed once. Exits with 0 if it finds no such change, 1 if
    it does, and 2 on an error.

    If --against is a name server, compares its answers with those of the new configuration, for
    every name and for clients in many countries. Exits with 2 while the parent zone has a DS
    record with which resolvers would reject the edges' answers: see docs/reference/dnssec.md.
    """
    # The secrets of a cluster with an access file are on its hosts.
    environment = None if without_secrets or find_access(directory) else dict(os.environ)
    new = _load(directory, environment)
    if against is not None and _is_server(against):
        for problem in new.problems:
            echo(str(problem), err=True)
        code = _compare_with_server(new, against, parent, as_json=as_json)
        if code == EXIT_OK and new.problems:
            return EXIT_FAILURE
        return code

    if against is not None:
        old = _load(Path(against), environment)
        new_notes = added_notes(old.config, new.config)
        changes = compare_plans(old.plan, old.locator, new.plan, new.locator)
    else:
        new_notes = notes(new.config)
        active = _active_answers(list(node_urls(directory, node).values()))
        common = [name for name in new.plan.services if name in active.services]
        proposed = answers(
            new.plan, new.locator, size=len(active.countries), services=common, recent=active.recent
        )
        changes = compare(active, proposed)

    if any(service.source for service in new.config.services.values()):
        new_notes.append("names that clusters claim are not compared here, but by each reload")

    addresses = [
        (region, address) for region, change in changes.addresses.items() for address in change.new
    ]
    if addresses and not without_secrets:
        echo(f"probing the new addresses of {', '.join(changes.addresses)}", err=True)
    unreachable = {} if without_secrets else _unreachable_addresses(new.config, new.plan, addresses)
    if as_json:
        result = {
            "changes": bool(changes),
            **asdict(changes),
            "unreachable": unreachable,
            "problems": [str(problem) for problem in new.problems],
            "notes": new_notes,
        }
        verbatim(json.dumps(result, indent=2))
    else:
        _print_comparison(changes, unreachable, new.problems)
        for note in new_notes:
            echo(f"note: {note}")
    return EXIT_FAILURE if changes or new.problems else EXIT_OK


def _active_answers(urls: list[AdminUrl]) -> SampleAnswers:
    """Fetch sample answers from the first running node, or raise `NodeUnreachable`."""
    try:
        response = request_any(urls, "/answers", AnswersResponse, timeout_s=ANSWER_MAX_S)
    except client.NodeUnreachable as error:
        raise client.NodeUnreachable(f"{error}. To compare with files, use --against") from None
    return SampleAnswers.from_response(response)


def _load(directory: Path, environment: Mapping[str, str] | None) -> _Loaded:
    """Load and compile a configuration. ``environment`` is passed to `load`.

    Raises:
        ConfigError: For errors that would keep a node from starting.
    """
    problems: Sequence[ConfigProblem] = ()
    load_texts = partial(
        load,
        directory,
        environment=environment,
        geo_files=environment is not None,
        texts=current_texts(directory),
    )
    try:
        config = load_texts(keys=KeyChecks(None, time.time(), files=False), strict=True)
    except ConfigError as error:
        if error.usable is None:
            raise
        problems = error.problems
        config = load_texts()
    path = config.geo.database
    asn_path = config.geo.asn_database
    if environment is None:  # this host may lack the node's databases
        if path is not None and not Path(path).exists():
            path = str(packaged_data.geo_database())
        if asn_path is not None and not Path(asn_path).exists():
            asn_path = None
    geo = Database(path) if path else None
    asn = AsnDatabase(asn_path) if asn_path else None
    geo_source = GeoSource(str(geo.path), geo.stamp) if geo else None
    plan = compile_plan(config, geo=geo_source)
    plan = replace(plan, asn=GeoSource(str(asn.path), asn.stamp) if asn else None)
    return _Loaded(config, plan, Locator(geo, plan.services, plan.corrections, asn), problems)


def _print_comparison(
    changes: Comparison, unreachable: Mapping[str, str], problems: Sequence[ConfigProblem]
) -> None:
    for problem in problems:
        console.print(f"[red]{escape(str(problem))}[/]")
    for text in changes.added_texts():
        console.print(escape(text))
    changes = replace(changes, added={})
    if not changes:
        console.print(
            "no client moves while all regions pass their checks, and every name keeps its answers"
        )
    if changes.moves:
        rows = table("service", "from", "to", "clients", "by country")
        for service, moves in changes.moves.items():
            for move in moves:
                rows.add_row(
                    escape(service),
                    escape(move.old),
                    escape(move.new),
                    move.share_text,
                    move.top_countries,
                )
        console.print(rows)
    for service in changes.moves:
        if service in changes.recent:
            count = changes.recent[service]
            console.print(
                f"the clients of {escape(service)} are the {count} networks that queried it "
                "recently"
            )
    if changes.moves.keys() - changes.recent.keys():
        console.print("estimates use a built-in sample of the Internet, not your real clients")
    for text in replace(changes, moves={}).texts():
        console.print(f"[red]{escape(text)}[/]")
    for region, change in changes.addresses.items():
        for address in change.new:
            if address in unreachable:
                text = f"{region}: not found at {address} from this host: {unreachable[address]}"
                console.print(f"[red]{escape(text)}[/]")


# New addresses


def _unreachable_addresses(
    config: Config, plan: Plan, addresses: Sequence[tuple[str, str]]
) -> dict[str, str]:
    """Probe new addresses of regions from this host.

    Another balancer only has to accept a connection, since its configured check may need files that
    only the edges have.

    Args:
        config: The new configuration.
        plan: Its compiled form.
        addresses: Pairs of a region (or ``service@region``) and an address or URL.

    Returns:
        The reason by address or URL, for those at which the region was not found.
    """
    targets: dict[str, ProbeTarget] = {}
    tls = ServerTls(verify=False)  # edges verify certificates, with their own CAs
    for owner, address in addresses[:ADDRESSES_MAX]:
        name = OverrideTarget.parse(owner).region
        region = config.regions[name]
        check: Any = TcpCheck()
        if region.balancer is not None:
            check = RegionCheck(region=name)
        if "//" in address:
            url = host_of(address)
            destinations = direct_addresses(replace(plan.regions[name], url=url), plan.services)
        else:
            url = region.url
            destinations = (address,)
        targets[address] = ProbeTarget(
            check, url, TIMEOUT_S, TIMEOUT_S, TIMEOUT_S, tls=tls, addresses=destinations
        )
    return asyncio.run(_probe(targets)) if targets else {}


async def _probe(targets: Mapping[str, ProbeTarget]) -> dict[str, str]:
    """Probe each target once, and return the reason for each failure."""
    prober = Prober()
    results = await asyncio.gather(*map(prober.probe, targets.values()))
    return {
        address: result.reason
        for address, result in zip(targets, results, strict=True)
        # This host may lack IPv6, which doesn't mean that the region is down.
        if not result.ok and not result.lacks_route
    }


# The old name server of a domain


def _is_server(text: str) -> bool:
    """Return whether --against names a server rather than a directory. A leading @ forces this."""
    return text.startswith("@") or (not Path(text).exists() and _HOST(text) is not None)


def _compare_with_server(new: _Loaded, server: str, parent: str | None, *, as_json: bool) -> int:
    """Compare the answers of a name server with those of the new configuration.

    Returns:
        The exit code: 0 if nothing differs, 1 if something does or the parent zone couldn't be
        queried, 2 if a zone is signed.
    """
    server = server.removeprefix("@")
    parent_address = server_address(parent) if parent else None
    results = asyncio.run(_query_server(new.config, new.plan, new.locator, server, parent_address))
    unchecked = _unchecked_regions(new.config)
    if as_json:
        verbatim(dumps({"server": server, "zones": results, "unchecked": unchecked}, indent=2))
    else:
        for zone, result in results.items():
            _print_zone(zone, result, server)
        if new.config.services:
            echo("failover is not compared: these are the answers while all regions are up")
        for service, regions in unchecked.items():
            echo(f"{service}: clients never leave a region that has no check: {', '.join(regions)}")
    for zone, result in results.items():
        if result.dnssec_problem:
            echo(f"gslb: {DS_RECORD.format(zone, result.dnssec_problem)}", err=True)
    if any(result.dnssec_problem for result in results.values()):
        return EXIT_ERROR
    if any(result.differences or result.signed is None for result in results.values()):
        return EXIT_FAILURE
    return EXIT_OK


def _unchecked_regions(config: Config) -> dict[str, list[str]]:
    """Return the regions that an import left without a real health check, by service.

    Services with a single region are omitted, since they can't fail over.
    """
    always_up = {
        name
        for name, region in config.regions.items()
        if region.check is not None
        and not region.check.invert
        and list(getattr(region.check.check, "command", ())) == ALWAYS_UP["command"]
    }
    unchecked = {
        name: [region for region in service.regions if region in always_up]
        for name, service in config.services.items()
        if service.check is None and len(service.regions) > 1
    }
    return {name: regions for name, regions in unchecked.items() if regions}


async def _query_server(
    config: Config, plan: Plan, locator: Locator, server: str, parent: tuple[str, int] | None
) -> dict[str, ZoneComparison]:
    host, _, port = server.partition(":")
    try:
        address = ServerAddress(server, *server_address(server))
    except GslbError:
        address = await resolve_server(host, int(port) if port.isdigit() else 53)
    keys = KeyDirectory(config.secrets.dnssec)
    rings = {zone: keys.read(zone) for zone, section in config.zones.items() if section.dnssec}
    return await compare_zones(plan, locator, address, parent, rings, partial(echo, err=True))


def _print_zone(zone: str, result: ZoneComparison, server: str) -> None:
    if result.differences:
        rows = table("name", "type", "clients", escape(server), "here")
        for difference in result.differences:
            countries = _countries(difference.countries)
            rows.add_row(
                escape(difference.name),
                difference.type,
                countries,
                _cell(difference.theirs),
                _cell(difference.ours),
            )
        console.print(rows)
    for ttl in result.ttls[:TTLS_SHOWN]:
        echo(f"{ttl.name} {ttl.type}: the TTL is {ttl.their_ttl_s} s there, {ttl.our_ttl_s} s here")
    if len(result.ttls) > TTLS_SHOWN:
        echo(f"{len(result.ttls) - TTLS_SHOWN:,} more TTLs differ: see --json")
    outcome = (
        counted(len(result.differences), "difference") if result.differences else "no difference"
    )
    echo(f"{zone}: {outcome} in {result.compared:,} answers, without its NS and SOA records")
    if not result.transfer_allowed:
        echo(
            f"{server} allows no zone transfer: names that exist only there were not compared, "
            "except for common ones"
        )
    if result.signed is None:
        echo(
            f"could not determine whether the parent zone has a DS record: {result.ds_error}. "
            "See --parent"
        )


def _countries(countries: Sequence[str]) -> str:
    text = ", ".join(countries[:COUNTRIES_SHOWN]) or "all"
    if len(countries) > COUNTRIES_SHOWN:
        text += f" +{len(countries) - COUNTRIES_SHOWN}"
    return text


def _cell(data: Iterable[str]) -> str:
    return escape("\n".join(data)) or "-"
