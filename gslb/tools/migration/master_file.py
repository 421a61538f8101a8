"""Reads the master file of a migrating domain, using the configuration loader to parse it."""

import io
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype

from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.edge.dns.wire import ALIAS
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import ConfigError, ConfigProblem
from gslb.model import Record
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.dialects import standard_text, zone_name
from gslb.tools.migration.dns_answers import DNSSEC_TYPES
from gslb.tools.migration.dotless_names import DotlessNames, Reading
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.yaml_values import flow


class _SingleZoneTexts(ConfigTexts):
    """A view of a folder as a configuration with only one zone, whose file contains `text`."""

    def __init__(self, directory: Path, file: Path, zone: str, text: str) -> None:
        super().__init__(directory)
        section = {"nameservers": {"ns.invalid.": []}, "file": str(file)}
        main = flow({"cluster": "import", "zones": {zone: section}})
        self._replaced = {directory / MAIN_FILE: main.encode(), file: text.encode("latin-1")}

    def names(self) -> list[str]:
        return [MAIN_FILE]

    def read(self, path: Path, size_max: int) -> bytes:
        return self._replaced[path] if path in self._replaced else super().read(path, size_max)


def read_master_file(
    file: Path, text: str, zone: str | None, notes: ImportNotes, reading: Reading | None = None
) -> ImportedZone:
    """Read the records of a master file and of the files that it includes.

    It may include files from its own folder, and from the current folder if it lies below that.

    Args:
        file: The path of the export.
        text: The contents of the export.
        zone: The name of the zone; None to take it from the SOA record.
        notes: Collects what can't be translated exactly.
        reading: How to read the names that may lack their last dot; None to refuse them.

    Raises:
        ConfigError: With all errors in the files.
        GslbError: If the name of the zone is neither given nor in the file.
    """
    text = io.StringIO(text, newline=None).read().encode().decode("latin-1")
    name = (zone or zone_name(text)).lower().removesuffix(".")
    file = file.resolve()
    dotless = DotlessNames(name, reading)
    config = _load(file, name, standard_text(text, name, notes, dotless))
    if dotless.settle(ZoneImage(config.zone_images[name].data), str(file)):
        config = _load(file, name, standard_text(text, name, notes, dotless))
    for note in config.zone_notes:
        notes.add(note)
    origin = dns.name.from_text(name)
    records = []
    for record in _records(ZoneImage(config.zone_images[name].data)):
        if record.type in DNSSEC_TYPES:
            notes.add(f"its {record.type} records are left out: see docs/reference/dnssec.md", name)
        elif record.type != "NS" or dns.name.from_text(record.owner) != origin:
            # The zone's own NS records come from `nameservers`.
            records.append(record)
    return ImportedZone(name, records)


def _load(file: Path, zone: str, text: str) -> Config:
    """Load a zone whose master file contains `text`. Raises ConfigError."""
    directory = Path.cwd() if file.is_relative_to(Path.cwd()) else file.parent
    try:
        return load(
            directory, environment=None, texts=_SingleZoneTexts(directory, file, zone, text)
        )
    except ConfigError as error:
        own_files = {str(file), str(directory / MAIN_FILE)}
        raise ConfigError(
            [
                problem if problem.file in own_files else _without_text(problem)
                for problem in error.problems
            ]
        ) from None


def _without_text(problem: ConfigProblem) -> ConfigProblem:
    """Hide the details of an error in an included file.

    The export may include any file beside it, even one that contains secrets.
    """
    remedy = (
        "its text isn't shown: if this file belongs to the zone, "
        "copy the line into the export to see why"
    )
    return replace(problem, message="this line of an included file is invalid", remedy=remedy)


def _records(image: ZoneImage) -> Iterator[Record]:
    """Iterate over all records of a zone, in dnspython's text format."""
    for name, kinds in image.types():
        owner = dns.name.from_wire(name, 0)[0].to_text(omit_final_dot=True)
        for kind in sorted(kinds):
            rrset = (image.get(name) or {})[kind]
            for rdata in rrset.rdatas:
                if kind == ALIAS:
                    yield Record(
                        owner, "ALIAS", rrset.ttl_s, dns.name.from_wire(rdata, 0)[0].to_text()
                    )
                else:
                    rdtype = dns.rdatatype.RdataType.make(kind)
                    data = dns.rdata.from_wire(dns.rdataclass.IN, rdtype, rdata, 0, len(rdata))
                    yield Record(owner, dns.rdatatype.to_text(rdtype), rrset.ttl_s, data.to_text())
