"""``gslb zone import``: creates a configuration from the zone of another provider."""

import ipaddress
from pathlib import Path

import click

from gslb.cli.answers import EXIT_OK
from gslb.cli.layout import echo
from gslb.cli.options import CLUSTER_DIRECTORY, DIRECTORY, FILE, OWN_DIRECTORY
from gslb.common import packaged_data
from gslb.config.files.texts import MAIN_FILE
from gslb.config.files.zone_names import nameservers as configured_nameservers
from gslb.config.load import load, read_text
from gslb.errors import ConfigError, GslbError
from gslb.model import Location
from gslb.steering.geo.database import Database
from gslb.tools.migration import route53
from gslb.tools.migration.configured_zone import merge
from gslb.tools.migration.conversion import ImportedZone, convert
from gslb.tools.migration.dotless_names import Reading
from gslb.tools.migration.files import ExistingFolder, config_files
from gslb.tools.migration.folder import add_to_folder, read_folder, write_files
from gslb.tools.migration.health_checks import HealthChecks
from gslb.tools.migration.master_file import read_master_file
from gslb.tools.migration.matching import RegionMatcher
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import Regions
from gslb.tools.migration.routes import with_routes

ZONE_BYTES_MAX = 64 << 20
PLACEHOLDERS = ("192.0.2.1", "192.0.2.2")  # reserved for documentation (RFC 5737)


@click.command("import")
@click.argument("file", type=FILE)
@click.option(
    "--into",
    type=DIRECTORY,
    help="A new directory, or an existing configuration to add the zone to [default: config/ in "
    "the folder of `gslb init`, or else regions/].",
)
@click.option(
    "--zone", metavar="NAME", help="The zone of a master file [default: from its SOA record]."
)
@click.option(
    "--dotless",
    type=click.Choice(["absolute", "relative"]),
    help=(
        "Whether a name such as mx.example.net, without its last dot, is a full name or is in the "
        "zone [default: stop, and list such names]."
    ),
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
    "--region",
    "chosen",
    multiple=True,
    metavar="TARGET=REGION",
    help=(
        "Answer with a configured region instead of TARGET, which is an address or a host name in "
        "a steered record, and may contain *; repeatable."
    ),
)
@click.option(
    "--new-region",
    "new",
    multiple=True,
    metavar="TARGET[=CITY]",
    help=(
        "Create a region for TARGET if no configured one has it. CITY, or LATITUDE,LONGITUDE, is "
        "its location unless the export has one; repeatable."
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
    into: Path | None,
    zone: str | None,
    dotless: Reading | None,
    nameservers: tuple[str, ...],
    health_checks: Path | None,
    replacements: tuple[str, ...],
    accepted: tuple[str, ...],
    accept_all: bool,
    **region_options: tuple[str, ...],
) -> int:
    """Import a zone from a master file or a Route 53 export.

    FILE is an RFC 1035 master file, or the output of `aws route53 list-resource-record-sets`. If
    the answers for a name would differ, nothing is written unless you accept that name. After the
    import, compare the answers: see gslb plan --help.
    """
    if into is None:
        into = CLUSTER_DIRECTORY if (CLUSTER_DIRECTORY / MAIN_FILE).exists() else OWN_DIRECTORY
    folder = read_folder(into)
    matcher = RegionMatcher(folder.targets, **region_options)
    text = _read_file(file)
    notes = ImportNotes(accepted, accept_all=accept_all)
    if text.lstrip()[:1] in {"{", "["}:
        checks = None
        if health_checks:
            checks = route53.read_health_checks(_read_file(health_checks), str(health_checks))
        record_sets = route53.read_record_sets(text, str(file))
        regions = Regions(folder.regions, matcher)
        imported = convert(record_sets, HealthChecks(checks, replacements), regions, notes)
    else:
        imported = read_master_file(file, text, zone, notes, dotless)
    if imported.name in folder.zones:
        imported = merge(imported, folder.zones[imported.name], notes)
    imported = with_routes(imported, folder.open_pools, folder.services, notes)
    matcher.note_ordinary_records(imported.records, notes)
    if notes.errors:
        for error in notes.errors:
            echo(f"error: {error}", err=True)
        raise GslbError(
            "nothing was written, since answers would differ: fix the errors, or use --accept NAME"
        )
    servers = _nameservers(nameservers, imported, folder, notes)
    files = config_files(imported, folder, servers, _location, notes, file.name)
    if folder.main:
        config = add_to_folder(into, files, folder.service_texts)
    else:
        write_files(into, files)
        try:
            config = load(into, environment=None, strict=True)
        except ConfigError:
            echo(
                f"gslb: {into} was written, but has errors: fix them, and run gslb check",
                err=True,
            )
            raise
    for note in (*notes, *config.zone_notes):
        echo(f"note: {note}")
    counts = (
        f"{len(imported.records)} records, {len(imported.services)} services, "
        f"{len(imported.regions)} {'new ' if folder.targets else ''}regions"
    )
    echo(f"{into} has {imported.name}: {counts}")
    return EXIT_OK


def _read_file(file: Path) -> str:
    try:
        return read_text(file, ZONE_BYTES_MAX).removeprefix("\ufeff")
    except ValueError as error:
        remedy = ": save it as UTF-8" if isinstance(error.__cause__, UnicodeDecodeError) else ""
        raise GslbError(f"{error}{remedy}") from None


def _nameservers(
    options: tuple[str, ...], zone: ImportedZone, folder: ExistingFolder, notes: ImportNotes
) -> dict[str, tuple[str, ...]]:
    """Return the addresses of the zone's name servers, by name.

    They come from the ``--nameserver`` options, or else from the existing configuration. Without
    either, they are placeholders with names that the zone doesn't use.
    """
    if zone.name in folder.zones:
        if options:
            raise GslbError(f"--nameserver: {zone.name} has `nameservers` in {MAIN_FILE} already")
        own = configured_nameservers(folder.zones[zone.name].section, zone.name)
        return {f"{host}.": () for host in own}

    servers: dict[str, tuple[str, ...]] = {}
    for option in options:
        name, equals, address = option.partition("=")
        if not equals:
            raise GslbError(f"--nameserver {option!r}: write it as ns1=192.0.2.53")
        name = name.lower().removesuffix(f".{zone.name}")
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
