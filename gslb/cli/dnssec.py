"""``gslb dnssec``: creates the keys of a zone, and takes the steps that replace or remove them."""

import base64
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, request_all, show
from gslb.cli.cluster import current_texts, edge_urls
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import FILE, config_option, json_option, node_option, together
from gslb.common.text import one_line
from gslb.config.files.key_directory import COPY_AGAIN, KeyDirectory
from gslb.config.load import load_settings
from gslb.control.dns.dnssec.models import KeyCondition, KeysStatus, ZoneKeyStatus
from gslb.control.dns.dnssec.progress import MARGIN_S
from gslb.errors import GslbError, UnknownName
from gslb.model.public_keys import ALGORITHM, DNSKEY_TTL_S, SHA_256, KeyRing, Stage
from gslb.model.units import iso_time, rough_duration
from gslb.tools import dnssec_keys


@dataclass(frozen=True, slots=True)
class KeyStep:
    """A change of a key ring from one of the stages `sources` to `target`."""

    sources: tuple[Stage, ...]
    target: Stage
    must_wait: bool = True


ROLLOVER_STEPS = {
    "start": KeyStep(("signed",), "published", must_wait=False),
    "switch": KeyStep(("published",), "switched"),
    "finish": KeyStep(("switched", "moving"), "signed"),
}
UNSIGN_STEPS = {
    "start": KeyStep(("signed",), "removing", must_wait=False),
    "finish": KeyStep(("removing",), "released"),
    "cancel": KeyStep(("removing", "released"), "signed", must_wait=False),
}
NEXT_STEPS: Mapping[Stage, str] = {
    "signed": "make sure that the parent zone has only the DS record of `gslb dnssec ds {zone}`",
    "moving": "move the zone as in docs/reference/dnssec.md, then `gslb dnssec rollover {zone} --step finish`",
    "published": "`gslb dnssec rollover {zone} --step switch`",
    "switched": "replace the parent zone's DS record with that of `gslb dnssec ds {zone}`, "
    "then `gslb dnssec rollover {zone} --step finish`",
    "removing": "remove the parent zone's DS record, then `gslb dnssec unsign {zone} --step finish`",
    "released": "remove `dnssec: true` from the zone, and apply or reload the configuration",
}


@dataclass(frozen=True, slots=True)
class StepResult:
    """What a command has done to a key ring.

    Attributes:
        stage: The stage after the command.
        is_changed: Whether `directory` has changed, and must be copied to the edges.
        refused: Why the step is too early; "" if it isn't.
        dates: The earliest time of this step and of those after it, if it wasn't taken.
    """

    zone: str
    directory: str
    stage: Stage
    key_tags: Sequence[int]
    next: str
    is_changed: bool = False
    refused: str = ""
    conditions: Sequence[KeyCondition] = ()
    dates: Mapping[str, str] | None = None


@dataclass(frozen=True, slots=True)
class ParentRecords:
    """The data of the DS and the DNSKEY record of a key. A registrar asks for one of them."""

    zone: str
    ds: str
    dnskey: str


@dataclass(frozen=True, slots=True)
class EdgeStatuses:
    """The keys of a zone at each edge, and the errors of edges, by admin URL."""

    zone: str
    edges: Mapping[str, ZoneKeyStatus]
    errors: Mapping[str, str]


zone_options = together(
    click.argument("zone", callback=lambda _, __, name: name.lower().removesuffix(".")),
    config_option,
    json_option,
)
force_option = click.option(
    "--force",
    is_flag=True,
    help="Don't ask the edges. If it is too early, validating resolvers answer SERVFAIL.",
)
step_options = together(
    zone_options,
    node_option,
    click.option("--dry-run", is_flag=True, help="Only print the earliest dates of the steps."),
    force_option,
)


@click.group()
def dnssec() -> None:
    """Create, replace and remove the DNSSEC keys of a zone.

    The commands change the directory dnssec/ beside gslb.yaml, which you then copy to all edges.
    Always run them on the same host. Repeating a command is harmless. See docs/reference/dnssec.md.
    """


@dnssec.command("init")
@zone_options
@click.option(
    "--old-keys",
    type=FILE,
    help="A file with the DNSKEY records of the provider from which the zone moves here.",
)
def init_zone(zone: str, directory: Path, as_json: bool, old_keys: Path | None) -> None:
    """Create the key of ZONE, unless it has one."""
    keys = _key_directory(directory, zone)
    foreign_keys = dnssec_keys.read_foreign_keys(old_keys, zone) if old_keys else ()
    with dnssec_keys.locked(keys):
        existing = keys.read(zone) if keys.has_ring(zone) else None
        ring = existing or dnssec_keys.create_ring(keys, zone, foreign_keys)
        if foreign_keys:
            ring = dnssec_keys.update_foreign_keys(keys, ring, foreign_keys)
    result = _result(keys, ring, is_changed=ring != existing)
    if ring.serial == 1:
        text = f"set `dnssec: true` in the zone, apply or reload, then `gslb dnssec status {zone}`"
        result = replace(result, next=text)
    show(result, _print_result, as_json=as_json)


@dnssec.command("ds")
@zone_options
@node_option
@force_option
def print_ds(zone: str, directory: Path, as_json: bool, node: str | None, force: bool) -> int:
    """Print the DS record that the parent zone needs for ZONE.

    Exits with 1 while it is too early to add it.
    """
    keys = _key_directory(directory, zone)
    ring = keys.read(zone)
    if ring.is_unsigning:
        raise GslbError(f"{zone} is being unsigned: the parent zone must have no DS record")
    # During a move, resolvers don't query the edges yet.
    if not force and ring.stage != "moving":
        statuses = _statuses_with(ring, keys, directory, node)
        if not any(status.is_established for status in statuses):
            refused = "resolvers may still get or have unsigned answers"
            conditions = _best_status(statuses).conditions
            result = replace(_result(keys, ring), refused=refused, conditions=conditions)
            show(result, _print_result, as_json=as_json)
            return EXIT_FAILURE
    key = ring.active_key
    records = ParentRecords(
        zone,
        ds=f"{key.tag} {ALGORITHM} {SHA_256} {key.ds(zone)[4:].hex().upper()}",
        dnskey=f"{dnssec_keys.KEY_FLAGS} 3 {ALGORITHM} {base64.b64encode(key.dnskey[4:]).decode()}",
    )
    text = f"{zone}. IN DS {records.ds}\n; {zone}. IN DNSKEY {records.dnskey}"
    show(records, lambda _: verbatim(text), as_json=as_json)
    return EXIT_OK


@dnssec.command("status")
@zone_options
@node_option
def show_keys(zone: str, directory: Path, as_json: bool, node: str | None) -> int:
    """Show the keys of ZONE at the edges, and what the next step waits for.

    Exits with 1 if an edge doesn't respond, doesn't sign the zone, can't use its key files, or
    uses another key ring than this host has.
    """
    statuses = _with_ring_errors(_ask_edges(zone, directory, node), directory)
    show(statuses, lambda _: echo("\n".join(_status_lines(statuses))), as_json=as_json)
    return EXIT_FAILURE if statuses.errors else EXIT_OK


@dnssec.command()
@step_options
@click.option(
    "--step",
    type=click.Choice(list(ROLLOVER_STEPS)),
    default="start",
    show_default=True,
    help="start publishes a new key, switch signs with it, and finish removes the old one.",
)
def rollover(**options: Any) -> int:
    """Replace the key of ZONE, in three steps.

    Exits with 1 if it is too early for the step.
    """
    return _take_step(ROLLOVER_STEPS, **options)


@dnssec.command()
@step_options
@click.option(
    "--step",
    type=click.Choice(list(UNSIGN_STEPS)),
    default="start",
    show_default=True,
    help="start asks the parent to remove the DS record, and finish permits `dnssec: false`.",
)
def unsign(**options: Any) -> int:
    """Prepare the removal of DNSSEC from ZONE, in two steps.

    Exits with 1 if it is too early for the step.
    """
    return _take_step(UNSIGN_STEPS, **options)


def _take_step(
    steps: Mapping[str, KeyStep],
    *,
    step: str,
    zone: str,
    directory: Path,
    node: str | None,
    dry_run: bool,
    force: bool,
    as_json: bool,
) -> int:
    keys = _key_directory(directory, zone)
    change = steps[step]
    with dnssec_keys.locked(keys):
        ring = keys.read(zone)
        result = _result(keys, ring)
        is_due = ring.stage in change.sources
        if not is_due and ring.stage != change.target and not dry_run:
            next_step = "`--step start`" if ring.stage == "signed" else result.next
            raise GslbError(f"{zone} is in the stage `{ring.stage}`. Next: {next_step}")
        must_wait = is_due and change.must_wait and not force
        if dry_run or must_wait:
            status = _best_status(_statuses_with(ring, keys, directory, node))
            result = replace(result, conditions=status.conditions, dates=_dates(steps, status))
            if must_wait and _remaining_s(status):
                result = replace(result, refused=f"`{step}` could make answers invalid")
        if is_due and not dry_run and not result.refused:
            ring = dnssec_keys.enter_stage(keys, ring, change.target)
            result = _result(keys, ring, is_changed=True)
    show(result, _print_result, as_json=as_json)
    return EXIT_FAILURE if result.refused else EXIT_OK


def _key_directory(directory: Path, zone: str) -> KeyDirectory:
    config = load_settings(current_texts(directory))
    if zone not in config.zones:
        raise UnknownName("zone", zone, config.zones)
    return KeyDirectory(config.secrets.dnssec)


def _result(keys: KeyDirectory, ring: KeyRing, *, is_changed: bool = False) -> StepResult:
    tags = [key.tag for key in ring.keys]
    next_step = NEXT_STEPS[ring.stage].format(zone=ring.zone)
    return StepResult(ring.zone, str(keys.path), ring.stage, tags, next_step, is_changed)


# What the edges have seen


def _ask_edges(zone: str, directory: Path, node: str | None) -> EdgeStatuses:
    urls = {str(url): url for url in edge_urls(directory, node)}
    responses = request_all(urls, "/status", KeysStatus)
    errors = {url: failure.message for url, failure in responses.failures.items()}
    edges = {}
    for url, response in responses.received.items():
        if zone in response.dnssec_keys:
            edges[url] = response.dnssec_keys[zone]
        else:
            errors[url] = f"{zone} doesn't have `dnssec: true` there"
        if zone in response.dnssec_key_errors:
            errors[url] = response.dnssec_key_errors[zone]
    return EdgeStatuses(zone, edges, errors)


def _with_ring_errors(statuses: EdgeStatuses, directory: Path) -> EdgeStatuses:
    """Add an error for each edge whose key ring differs from the one on this host."""
    try:
        keys = _key_directory(directory, statuses.zone)
        ring = keys.read(statuses.zone)
    except GslbError:
        return statuses  # the status is also available on hosts without these files
    error = f"its key ring isn't the one in {keys.path} (stage `{ring.stage}`): {COPY_AGAIN}"
    errors = {url: error for url, status in statuses.edges.items() if status.digest != ring.digest}
    return replace(statuses, errors={**errors, **statuses.errors})


def _statuses_with(
    ring: KeyRing, keys: KeyDirectory, directory: Path, node: str | None
) -> list[ZoneKeyStatus]:
    """Return the statuses of the edges that use this key ring, or raise `GslbError`."""
    statuses = _ask_edges(ring.zone, directory, node)
    matching = [status for status in statuses.edges.values() if status.digest == ring.digest]
    if not matching:
        errors = "".join(f"; {url}: {one_line(error)}" for url, error in statuses.errors.items())
        raise GslbError(f"no edge reports this key ring: copy {keys.path} to all edges{errors}")
    return matching


def _best_status(statuses: Sequence[ZoneKeyStatus]) -> ZoneKeyStatus:
    """Return the status with the shortest wait: each edge checks all servers, so one suffices."""
    return min(statuses, key=_remaining_s)


def _remaining_s(status: ZoneKeyStatus) -> int:
    return max((condition.remaining_s for condition in status.conditions), default=0)


def _dates(steps: Mapping[str, KeyStep], status: ZoneKeyStatus) -> dict[str, str]:
    """Return the earliest date of each remaining step. The dates decide nothing."""
    waits_s = {"published": DNSKEY_TTL_S + MARGIN_S, status.stage: _remaining_s(status)}
    stage = status.stage
    at_s = time.time()
    dates = {}
    for name, step in steps.items():
        if stage in step.sources and name != "cancel":
            if step.must_wait:
                at_s += waits_s.get(stage, status.finish_wait_s)
            dates[name] = iso_time(int(at_s))
            stage = step.target
    return dates


# Output


def _print_result(result: StepResult) -> None:
    if result.refused:
        lines = [f"It is too early: {result.refused}."]
    else:
        state = f"in the stage `{result.stage}`. Keys: {_listed(result.key_tags)}."
        if result.is_changed:
            lines = [f"{result.zone} is now {state}", f"Copy {result.directory} to all edges."]
        else:
            lines = [f"Nothing has changed: {result.zone} is {state}"]
    lines += _condition_lines(result.conditions)
    lines += [f"{step}: not before {date}" for step, date in (result.dates or {}).items()]
    if not result.refused and not result.dates:
        lines.append(f"Next: {result.next}.")
    echo("\n".join(lines), err=bool(result.refused))


def _status_lines(statuses: EdgeStatuses) -> Iterator[str]:
    for url, error in statuses.errors.items():
        yield f"{url}: {one_line(error)}"
    for url, status in statuses.edges.items():
        parent = "unknown" if status.parent_tags is None else _listed(status.parent_tags)
        expiry = f"valid until {iso_time(status.expires_s)}" if status.expires_s else "none"
        yield f"{url}: {statuses.zone} is in the stage `{status.stage}`"
        yield f"  keys: {_listed(status.key_tags)} ({status.active_tag} signs)"
        yield f"  DS records in the parent zone: {parent}"
        yield f"  signatures: {expiry}"
        yield from _condition_lines(status.conditions)
        is_finished = status.stage == "signed" and status.parent_tags == [status.active_tag]
        if not is_finished and url not in statuses.errors:
            yield f"  next: {NEXT_STEPS[status.stage].format(zone=statuses.zone)}"


def _condition_lines(conditions: Sequence[KeyCondition]) -> Iterator[str]:
    for condition in conditions:
        remaining = rough_duration(condition.remaining_s)
        if condition.waiting_for:
            state = f"waiting for {'; '.join(condition.waiting_for)}, and then for {remaining}"
        elif condition.remaining_s:
            state = f"yes, but caches need {remaining} more"
        else:
            state = "yes"
        yield "  " + one_line(f"{condition.text}: {state}")


def _listed(tags: Sequence[int]) -> str:
    return ", ".join(map(str, tags)) or "none"
