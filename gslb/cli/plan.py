"""``gslb plan``: previews how a new configuration would affect clients."""

import asyncio
import json
import os
import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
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
from gslb.cli.node_files import deploy_key_path, files_by_key, files_on_host, uses_texts
from gslb.cli.options import config_option, json_option, node_option, secrets_option
from gslb.cli.preview import NO_IMPACT, Files, Preview
from gslb.cli.render import console, table
from gslb.cli.terminal import escape
from gslb.common import packaged_data
from gslb.common.json_documents import dumps
from gslb.common.remarks import Remark
from gslb.common.text import counted, some_names
from gslb.config.compile.plan import compile_plan
from gslb.config.compile.region_names import direct_addresses
from gslb.config.files.deploy_keys import DeployKey
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.config.validate.notes import added_notes, all_notes
from gslb.control.domains.changes import StoredDomains
from gslb.control.plans.comparison.answers import SampleAnswers, answers
from gslb.control.plans.comparison.comparison import Comparison, compare, compare_plans
from gslb.control.rollout.models import RolloutOverview
from gslb.errors import ConfigError, ConfigProblem, GslbError
from gslb.health.checks.tcp import TcpCheck
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.timeout import DEFAULT_MAX_S
from gslb.health.regions.region_check import RegionCheck
from gslb.model import GeoSource, OverrideTarget, Plan, ServerTls, host_of
from gslb.model.answer_sample import AnswersResponse
from gslb.model.findings import accept_option, unaccepted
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
class _Loaded(Files):
    """A configuration, compiled as an edge would.

    ``problems`` are errors that harm clients, but don't keep a node from using the configuration.
    """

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

    Shows the share of each service's clients that moves to another region, new and removed
    services, zones and regions, the names that lose their answers, and new addresses of regions,
    which are probed once. Then lists each changed setting with its old and new value, but no
    secret. A running node shows its settings only for the deploy key, or with sudo on its host.

    Exits with 0 if nothing changes, 1 if something does or the settings couldn't be compared, and 2
    on an error.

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

    old: Files | None
    uncompared = ""
    domains = StoredDomains()
    if against is not None:
        old = loaded = _load(Path(against), environment)
        changes = compare_plans(loaded.plan, loaded.locator, new.plan, new.locator)
    else:
        urls = list(node_urls(directory, node).values())
        active = _active_answers(urls)
        changes = _compare_answers(SampleAnswers.from_response(active), new)
        domains = StoredDomains(active.domains, active.blocked_domains)
        try:
            old = _active_files(urls, new)
        except GslbError as error:
            old, uncompared = None, f"{error}. To compare with a folder, use --against"

    new_notes = added_notes(old.config, new.config) if old else all_notes(new.config)
    if any(service.source for service in new.config.services.values()):
        text = "names that clusters claim are not compared here, but by each reload"
        new_notes.append(Remark("", text))
    preview = Preview(
        effects=[*domains.effects(new.config), *changes.effects()],
        notes=new_notes,
        findings=[
            *changes.large_changes(new.config.reload.moves_max),
            *domains.findings(new.config),
        ],
        uncompared=uncompared,
    )
    if old is not None:
        preview = preview.with_files(old, new, domains)
        if (
            against is not None
            and preview.values
            and (old.config.takes_domains or new.config.takes_domains)
        ):
            unseen = Remark(
                "", "customers' domains were not compared: only a running node has them"
            )
            preview = replace(preview, effects=[unseen, *preview.effects])
    has_changes = bool(preview.effects or preview.values or uncompared)

    addresses = [
        (region, address) for region, change in changes.addresses.items() for address in change.new
    ]
    if addresses and not without_secrets:
        echo(f"probing the new addresses of {some_names(changes.addresses)}", err=True)
    unreachable = {} if without_secrets else _unreachable_addresses(new.config, new.plan, addresses)
    if as_json:
        result = {
            "changes": has_changes,
            **asdict(changes),
            **asdict(preview),
            "unreachable": unreachable,
            "problems": [str(problem) for problem in new.problems],
            "notes": [str(note) for note in preview.notes],
        }
        verbatim(json.dumps(result, indent=2))
    else:
        _print_preview(preview, _remarks(changes, preview, unreachable), new.problems)
    return EXIT_FAILURE if has_changes or new.problems else EXIT_OK


def _active_answers(urls: list[AdminUrl]) -> AnswersResponse:
    """Fetch sample answers from the first running node, or raise `NodeUnreachable`."""
    try:
        return request_any(urls, "/answers", AnswersResponse, timeout_s=ANSWER_MAX_S)
    except client.NodeUnreachable as error:
        raise client.NodeUnreachable(f"{error}. To compare with files, use --against") from None


def _compare_answers(active: SampleAnswers, new: _Loaded) -> Comparison:
    common = [name for name in new.plan.services if name in active.services]
    proposed = answers(
        new.plan, new.locator, size=len(active.countries), services=common, recent=active.recent
    )
    return compare(active, proposed)


def _active_files(urls: Sequence[AdminUrl], new: Files) -> Files:
    """Return the files of the first running node, or raise `GslbError` with what that needs."""
    if new.texts.is_saved:  # they came from the node
        return new
    directory = new.texts.directory
    for url in urls:
        try:
            view = client.request(url, "/rollout", RolloutOverview)
        except client.NodeUnreachable:
            continue
        if uses_texts(view, new.texts.pack().packed):
            return new
        if view.own.keys and os.access(key_path := deploy_key_path(directory), os.R_OK):
            return files_by_key(url, view, DeployKey.read(key_path), directory)
        return files_on_host(url, "active", directory)
    raise GslbError("no node responds")


def _load(directory: Path, environment: Mapping[str, str] | None) -> _Loaded:
    """Load and compile a configuration. ``environment`` is passed to `load`.

    Raises:
        ConfigError: For errors that would keep a node from starting.
    """
    problems: Sequence[ConfigProblem] = ()
    has_key = os.access(deploy_key_path(directory), os.F_OK)  # then this is no node's copy
    texts = ConfigTexts(directory) if has_key else current_texts(directory)
    load_texts = partial(
        load,
        directory,
        environment=environment,
        geo_files=environment is not None,
        texts=texts,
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
    locator = Locator(geo, plan.services, plan.corrections, asn)
    return _Loaded(texts, config, plan, locator, problems)


def _print_preview(
    preview: Preview, remarks: Iterable[str], problems: Sequence[ConfigProblem]
) -> None:
    for problem in problems:
        console.print(f"[red]{escape(str(problem))}[/]")
    echo("\n".join(preview.lines(remarks)))
    if findings := unaccepted(preview.findings, ()):
        echo(f"This needs a confirmation when it is applied:\n  {accept_option(findings)}")


def _remarks(
    changes: Comparison, preview: Preview, unreachable: Mapping[str, str]
) -> Iterator[str]:
    """Yield what the figures are based on, and what the probes have found."""
    added = sum(map(len, changes.added.values()))
    if 0 < added == len(preview.effects) and not preview.uncompared:
        yield NO_IMPACT
    if recent := changes.moves.keys() & changes.recent.keys():
        yield f"{some_names(recent)}: the clients are the networks that queried it recently"
    if changes.moves.keys() - recent:
        yield "estimates use a built-in sample of the Internet, not your real clients"
    for region, change in changes.addresses.items():
        for address in change.new:
            if address in unreachable:
                yield f"{region}: not found at {address} from this host: {unreachable[address]}"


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
