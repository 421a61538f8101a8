"""Reads the configuration folder into which a zone is imported, and writes the new files."""

import os
import shutil
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from pathlib import Path

from gslb.config.files import yaml_reader
from gslb.config.files.documents import service_files
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.files.zone_names import nameservers
from gslb.config.load import load_settings
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, ConfigProblem, GslbError
from gslb.tools.init.host_folders import load_without_secrets
from gslb.tools.migration.configured_zone import ConfiguredZone
from gslb.tools.migration.files import ExistingFolder
from gslb.tools.migration.regions import ImportedRegion
from gslb.tools.migration.routes import regions_without_routes


class _WithNewFiles(ConfigTexts):
    """A view of a folder in which the given files are added or replaced."""

    def __init__(self, directory: Path, files: Mapping[str, str]) -> None:
        super().__init__(directory)
        self._files = files

    def names(self) -> list[str]:
        return sorted({*super().names(), *self._files})

    def read(self, path: Path, size_max: int) -> bytes:
        if (name := os.path.relpath(path, self.directory)) in self._files:
            return self._files[name].encode()
        return super().read(path, size_max)


def read_folder(directory: Path) -> ExistingFolder:
    """Read what an import needs to know about the existing configuration.

    Raises:
        GslbError: If the folder is neither empty nor a valid configuration.
    """
    if not directory.exists() or not any(directory.iterdir()):
        return ExistingFolder()
    if not (directory / MAIN_FILE).exists():
        raise GslbError(
            f"{directory} is not empty and has no {MAIN_FILE}: choose another with --into"
        )
    texts = ConfigTexts(directory)
    config = load_settings(texts)
    owners = service_files(texts.contents)
    regions: dict[str, ImportedRegion | None] = {}
    for path in directory.glob("[!.]*.yaml"):
        # The file's name is taken, even if its region has a different name.
        regions.setdefault(path.stem, None)
        keys = yaml_reader.read(str(path), path.read_bytes()).tree
        region = config.regions.get(keys.get("region", ""))
        if region is not None:
            regions[region.region] = None
        if (
            region is not None
            and region.targets
            and not region.is_mirror
            and region.internal is None
        ):
            is_cname = region.answer == "cname"
            regions[region.region] = ImportedRegion(
                region.targets, keys["check"], is_cname, region.location
            )
    first_zone = next(iter(config.zones), None)
    return ExistingFolder(
        (directory / MAIN_FILE).read_bytes().decode(),
        {name: ConfiguredZone(zone, config.services) for name, zone in config.zones.items()},
        tuple(nameservers(config.zones[first_zone], first_zone)) if first_zone else (),
        regions,
        {
            name: region.addresses or region.targets
            for name, region in config.regions.items()
            if not region.is_mirror
        },
        frozenset(region.url for region in config.regions.values()),
        has_secondaries=bool(first_zone and config.zones[first_zone].secondaries),
        services={name.lower().removesuffix("."): file for name, file in owners.items()},
        service_texts={file: texts.contents[file].decode() for file in owners.values()},
        open_pools=regions_without_routes(config),
    )


def add_to_folder(
    directory: Path, files: Mapping[str, str], edited: Collection[str] = ()
) -> Config:
    """Add files to a configuration that may be in use, and return the new configuration.

    Only gslb.yaml and the files in ``edited`` may exist already.

    Raises:
        GslbError: If a file already exists or the result would be invalid. Nothing is written,
            unless only keys are missing that the operator has to add, such as `allow_plaintext`.
    """
    for name in files.keys() - {MAIN_FILE, *edited}:
        if (directory / name).exists():
            raise GslbError(f"nothing was written, since {directory / name} already exists")
    directory = directory.absolute()
    try:
        config = load_without_secrets(_WithNewFiles(directory, files), strict=True)
    except ConfigError as error:
        texts = "nothing was written", "import into a new directory to see these files"
        if all(one.remedy_version for one in error.problems):
            write_files(directory, files)
            texts = "the files were written, but have errors", "fix them, and run gslb check"
        summary = ConfigProblem(str(directory), 0, "", *texts)
        raise ConfigError([*error.problems, summary]) from None
    write_files(directory, files)
    return config


def write_files(directory: Path, files: Mapping[str, str]) -> None:
    """Write the files, and then put them in place in order. A replaced one keeps its permissions.

    Raises:
        GslbError: If a file can't be written, as on a full disk.
    """
    staged = {}
    try:
        with ExitStack() as cleanup:
            directory.mkdir(parents=True, exist_ok=True)
            for name, text in files.items():
                path = (directory / name).resolve()
                temporary = staged[path] = path.with_name(f".{path.name}.new")
                cleanup.callback(temporary.unlink, missing_ok=True)
                if path.exists():
                    temporary.touch(0o600)
                    shutil.copymode(path, temporary)
                temporary.write_bytes(text.encode())
            for path, temporary in staged.items():
                temporary.replace(path)
    except OSError as error:
        raise GslbError(f"can't write to {directory}: {error.strerror}") from None
