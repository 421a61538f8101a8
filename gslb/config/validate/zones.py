"""Checks zones, their records and the services in them, and reports conflicts with their line.

The code that finds conflicts between records also builds the zone's image.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from hashlib import blake2b
from pathlib import Path
from urllib.parse import urlsplit

from gslb import __version__
from gslb.config.compile.witness_zones import WITNESS_TTL_S, edge_addresses, witness_origins
from gslb.config.files.source import Source
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.files.zone_files import ZoneFiles
from gslb.config.files.zone_names import (
    absolute,
    by_zone,
    inline,
    inside,
    nameservers,
    parent_of,
    zone_of,
)
from gslb.config.schema.cluster import ClusterFile, ZoneSection
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.edge.dns.master_file import MasterFileReader
from gslb.edge.dns.records import TEXT_TYPES, is_partly_quoted, parse_record, target_names
from gslb.edge.dns.zone_builder import RecordConflict, ZoneBuilder, wire_name
from gslb.errors import ConfigProblem
from gslb.model import SharedBytes
from gslb.model.types import HOST_NAME_MAX

EXAMPLES = {
    "A": "192.0.2.10",
    "AAAA": "2001:db8::10",
    "ALIAS": "target.example.net.",
    "CAA": '0 issue "ca.example.net"',
    "CNAME": "www",
    "HTTPS": "1 . alpn=h2",
    "MX": "10 mail",
    "NS": "ns1.example.net.",
    "SRV": "10 5 5060 sip",
}
TEXT_REMEDY = 'write the value without quotes, and \\" for a quote in it; or quote each string'

Delegation = tuple[str, Mapping[str, tuple[str, ...]], int]  # see `ZoneBuilder.delegate`


def check_zones(
    main: Source[ClusterFile],
    cluster: ClusterFile,
    texts: ConfigTexts,
    cache: ZoneCache | None = None,
    *,
    has_front_door: bool,
) -> tuple[dict[str, SharedBytes], tuple[str, ...]]:
    """Check every zone, and the name of every service.

    Without a front door, clients can reach only the services that are in a zone.

    Returns:
        The image of each zone, and notes about their files. Cached zones produce no notes.
    """
    if cache is not None:
        cache.begin(Path(cluster.state.directory))

    document = main.document
    for section in ("zones", "services"):
        _check_spellings(document, section)

    origins = {name.lower().removesuffix(".") for name in main.zones}
    steered = by_zone(cluster.services, origins)
    for name in cluster.services:
        if zone_of(name, origins) is None and not has_front_door:
            path = path_of(document, "services", name)
            message = f"the service {name} is in no configured zone"
            advice = (
                "add its zone, or serve it at the front door by writing edge.frontdoor.listen; "
            )
            remedy = partial(suggest, name, origins, advice)
            document.add(document.line(*path), message, remedy, path)

    children = _children_to_delegate(cluster)
    checks = {
        origin: ZoneCheck(
            document, origin, zone, steered.get(origin, ()), children.get(origin, []), texts
        )
        for origin, zone in cluster.zones.items()
    }
    images = {origin: check.image(cache) for origin, check in checks.items()}
    if cache is not None:
        cache.end()
    return images, tuple(note for check in checks.values() for note in check.notes)


def _children_to_delegate(cluster: ClusterFile) -> dict[str, list[Delegation]]:
    """Return, for each zone, our zones directly below it, including those for the witnesses.

    An edge answers for these itself. But without a delegation, the parent zone would deny that they
    exist: in its NSEC records, in the answer to a DS query, and at its secondaries.
    """
    delegations: list[Delegation] = [
        (origin, _encodable_nameservers(zone, origin), int(zone.ttl))
        for origin, zone in sorted(cluster.zones.items())
    ]
    if origins := witness_origins(cluster):
        addresses = edge_addresses(cluster)
        delegations += [
            (origin, {origin: addresses[edge]}, WITNESS_TTL_S)
            for edge in sorted(origins)
            for origin in origins[edge]
            if len(origin) <= HOST_NAME_MAX
        ]
    children: dict[str, list[Delegation]] = {}
    for delegation in delegations:
        parent = parent_of(delegation[0], cluster.zones)
        if parent is not None:
            children.setdefault(parent, []).append(delegation)
    return children


def check_aliases(document: Document, cluster: ClusterFile, region_urls: Iterable[str]) -> None:
    """Report aliases that already have another meaning: a name must lead to one service."""
    urls = itertools.chain(
        region_urls, *(service.urls.values() for service in cluster.services.values())
    )
    taken = {urlsplit(url).hostname or "": f"the host of a region's URL, {url}" for url in urls}
    paths = {name: path_of(document, "services", name) for name in cluster.services}

    taken |= {
        name: f"a service itself, on line {document.line(*path)}" for name, path in paths.items()
    }

    for name, service in cluster.services.items():
        for index, alias in enumerate(service.aliases):
            path = (*paths[name], "aliases", index)
            if alias in taken:
                document.add_at(path, f"{alias} is {taken[alias]}", "remove it here or there")
            taken.setdefault(alias, f"an alias of {name} already, on line {document.line(*path)}")


def path_of(document: Document, section: str, name: str) -> KeyPath:
    """Return the path of a service or a zone. In the file, case and a trailing dot may differ."""
    return section, document.spelling(section, name)


def _check_spellings(document: Document, section: str) -> None:
    """Report keys that differ only in case or a trailing dot."""
    seen: dict[str, str] = {}
    for key in document.tree.get(section, {}):
        first = seen.setdefault(key.lower().removesuffix("."), key)
        if first != key:
            line = document.line(section, first)
            document.add(
                document.line(section, key),
                f"{key} is {first} on line {line}",
                "remove one",
                (section, key),
            )


def _encodable_nameservers(zone: ZoneSection, origin: str) -> dict[str, tuple[str, ...]]:
    """Return a zone's name servers, except those that `ZoneCheck` reports as too long."""
    servers = nameservers(zone, origin)
    return {host: glue for host, glue in servers.items() if len(host) <= HOST_NAME_MAX}


def _data_remedy(kind: str, data: str) -> str:
    if data.lstrip().startswith("("):
        return "remove the parentheses, and write what they enclose on one line"
    if kind in TEXT_TYPES:
        return TEXT_REMEDY
    return "write it as in a zone file" + (f": {EXAMPLES[kind]}" if kind in EXAMPLES else "")


class ZoneCheck:
    """Checks one zone, and builds its image.

    Args:
        document: The file ``gslb.yaml``, to which errors are added.
        origin: The zone's name.
        zone: Its section.
        steered: The names of the services in this zone.
        delegations: The zones that it delegates.
        texts: Reads its master file.
    """

    def __init__(
        self,
        document: Document,
        origin: str,
        zone: ZoneSection,
        steered: Iterable[str],
        delegations: list[Delegation],
        texts: ConfigTexts,
    ) -> None:
        self._document = document
        self._origin = origin
        self._zone = zone
        self._steered = frozenset(steered)
        self._texts = texts
        self._nameservers = _encodable_nameservers(zone, origin)
        self._delegations = delegations
        self._path = path_of(document, "zones", origin)
        self._earlier_problems = len(document.problems)
        self.notes: list[str] = []

    def image(self, cache: ZoneCache | None) -> SharedBytes:
        """Return the zone's image. If the zone has errors, report them and return an empty one."""
        self._check_nameservers()
        self._check_repeated_zone()
        self._check_quotes()
        files = self._open_files(self._zone.file) if self._zone.file is not None else None

        # Building an image is slow, so reuse one that was built from the same sources.
        key = self._source_digest(files)
        cached = cache.get(key) if cache is not None else None
        if cached is not None:
            return cached

        builder = ZoneBuilder(self._origin, self._nameservers, int(self._zone.ttl), self._steered)
        earlier_tolerated = len(self._document.tolerated)
        self._add_inline(builder)
        if files is not None:
            self._add_files(builder, files)

        # Build the image only if this zone has added no errors.
        if len(self._document.problems) == self._earlier_problems:
            try:
                for delegation in self._delegations:
                    builder.delegate(*delegation)
                image = SharedBytes(builder.build())
            except RecordConflict as error:
                self._document.add_at(self._path, str(error), error.remedy)
            else:
                # The next load must report the same errors, which a cached image would hide.
                if cache is not None and len(self._document.tolerated) == earlier_tolerated:
                    cache.put(key, image)
                return image
        return SharedBytes(b"")

    def _source_digest(self, files: ZoneFiles | None) -> str:
        """Return a digest of everything that the image depends on, including gslb's version."""
        records = [inline(section, self._origin, self._zone) for section in self._zone.records]
        sources = (
            __version__,
            self._origin,
            self._nameservers,
            int(self._zone.ttl),
            sorted(self._steered),
            records,
        )
        digest = blake2b(repr((sources, self._delegations)).encode(), digest_size=16)
        for data in files.contents() if files is not None else ():
            digest.update(blake2b(data, digest_size=16).digest())
        return digest.hexdigest()

    def _check_nameservers(self) -> None:
        for name, addresses in self._zone.nameservers.items():
            host = absolute(name, self._origin)
            path = (*self._path, "nameservers", name)
            if len(host) > HOST_NAME_MAX:
                self._document.add_at(
                    path,
                    f"with the zone's name, this name has {len(host)} characters",
                    f"shorten it to at most {HOST_NAME_MAX}",
                )
            elif host.startswith("*"):
                self._document.add_at(
                    path,
                    "the name of a name server can't be a wildcard",
                    "write its name, such as ns1",
                )
            elif host in self._steered:
                self._document.add_at(
                    path, f"{host} is a service", "give the name server a name of its own"
                )
            elif inside(host, self._origin) and not addresses:
                remedy = f"write it: {name}: [192.0.2.53]"
                if "." in name and not inside(name.removesuffix("."), self._origin):
                    remedy = f"outside the zone, add the last dot: {name}.: []; inside, {remedy}"
                self._document.add_at(path, f"{host} has no address", remedy)
            elif addresses and not inside(host, self._origin):
                remedy = f"its addresses belong to another zone: write {name}: []"
                self._document.add_at(path, f"{host} is outside the zone", remedy)

    def _check_repeated_zone(self) -> None:
        """Report names that end in the zone's name without a dot, and so would get it twice."""
        origin = self._origin
        for path, name in self._names_in_zone():
            if inside(name, origin):
                short = "@" if name == origin else name.removesuffix(f".{origin}")
                spelling = f'"{short}"' if short[:1] in {"@", "*"} else short
                self._document.tolerate(
                    (*self._path, *path),
                    f"without a last dot, this is {name}.{origin}",
                    f"write {spelling}, or {name}. with its last dot",
                )

        contact = self._zone.contact.lower().removesuffix(".")
        if "@" not in contact and contact.endswith(f".{origin}"):
            self._document.tolerate(
                (*self._path, "contact"),
                f"without an @, this is {contact}@{origin}",
                f"write {contact.removesuffix(f'.{origin}')}@{origin}",
            )

    def _names_in_zone(self) -> Iterator[tuple[KeyPath, str]]:
        """Yield the names that are relative unless they end in a dot, in lower case."""
        for name in self._zone.nameservers:
            yield ("nameservers", name), name
        for index, record in enumerate(self._zone.records):
            yield ("records", index, "name"), record.name
            for name in target_names(record.type, record.data):
                yield ("records", index, "data"), name
        for index, key in enumerate(self._zone.updates):
            for position, name in enumerate(key.names):
                yield ("updates", index, "names", position), name

    def _check_quotes(self) -> None:
        """Report texts whose quotes may be part of the value, or enclose some of its strings."""
        for index, record in enumerate(self._zone.records):
            if record.type in TEXT_TYPES and is_partly_quoted(record.data):
                self._document.tolerate(
                    (*self._path, "records", index, "data"),
                    "only a part of this text is in quotes, so its other spaces are lost",
                    TEXT_REMEDY,
                )

    def _add_inline(self, builder: ZoneBuilder) -> None:
        """Add the records that are written in ``gslb.yaml``."""
        for index, section in enumerate(self._zone.records):
            path = (*self._path, "records", index)
            record = inline(section, self._origin, self._zone)
            if not inside(record.owner, self._origin):
                remedy = "write names without their last dot, or put the record into its own zone"
                self._document.add_at(
                    (*path, "name"), f"{record.owner} is outside the zone {self._origin}", remedy
                )
                continue
            try:
                builder.add(parse_record(record, self._origin))
            except RecordConflict as error:
                # Nodes must load a text beside the same text in quotes, which 0.4.0 told apart.
                if error.note and record.type in TEXT_TYPES:
                    self._document.tolerate(path, str(error), error.remedy)
                else:
                    self._document.add_at(path, str(error), error.remedy)
            except ValueError as error:
                self._document.add_at(
                    (*path, "data"), str(error), _data_remedy(record.type, record.data)
                )

    def _open_files(self, name: str) -> ZoneFiles | None:
        """Open the zone's files. If the master file is unreadable, report it and return None."""
        files = ZoneFiles(self._texts, Path(name))
        try:
            files.main()
        except ValueError as error:
            remedy = "split it with $INCLUDE"
            if isinstance(error.__cause__, OSError):
                remedy = "write the path relative to this file's directory"
            self._document.add_at((*self._path, "file"), str(error), remedy)
            return None
        return files

    def _add_files(self, builder: ZoneBuilder, files: ZoneFiles) -> None:
        """Add the records of the zone's files, reporting errors with the lines of those files."""
        name = str(self._zone.file)
        reader = MasterFileReader(
            wire_name(self._origin), int(self._zone.ttl), builder.add, files.include
        )
        result = reader.read(name, files.main())

        default_remedy = f"the file of the zone {self._origin}; its form is that of RFC 1035 §5.1"
        for error in result.errors:
            self._document.problems.append(
                ConfigProblem(
                    error.file, error.line, "", error.message, error.remedy or default_remedy
                )
            )

        if result.count > len(result.errors):
            message = f"{result.count:,} errors in total; these are the first {len(result.errors)}"
            self._document.problems.append(ConfigProblem(name, result.errors[-1].line, "", message))
        for description, (count, lines) in result.merged.items():
            more = f" and {count - len(lines):,} more" if count > len(lines) else ""
            self.notes.append(f"{self._origin}: {description}: {', '.join(lines)}{more}")
