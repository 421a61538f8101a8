"""Finds and parses the YAML files of a configuration: gslb.yaml, services and regions.

The services of other files are added to the tree of gslb.yaml, so that all later steps see one
section `services`. Each keeps its file and its line, as a `ForeignLine`.

Version 0.4.0 doesn't look into services/, and would run without these services. So the folder is
read only with the key `service_files`, which that version refuses. A ConfigMap has no folders, so
a file of services may also stand beside gslb.yaml. 0.4.0 refuses that as an invalid region.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from gslb.config.files.shared_balancer import add_shared_balancer
from gslb.config.files.texts import MAIN_FILE, NAME_FOLDER, SERVICES, ConfigTexts, volume_version
from gslb.config.files.yaml_reader import (
    FILE_BYTES_MAX,
    TEXT_BYTES_MAX,
    VALUES_MAX,
    Document,
    read,
)
from gslb.config.schema.cluster import SERVICES_MAX
from gslb.config.schema.region import RegionFile
from gslb.config.schema.short_forms import expand
from gslb.config.yaml_tree import YamlMapping, copied_from
from gslb.errors import ConfigError, ConfigProblem
from gslb.model.regions import REGIONS_MAX


def is_settings_file(name: str) -> bool:
    """Return whether a relative path is that of gslb.yaml, or of a region's or a service's file."""
    return name.endswith(".yaml") and "/" not in name.removeprefix(f"{SERVICES}/")


def has_services(name: str, tree: Mapping[str, Any]) -> bool:
    """Return whether a file of settings is one for services: gslb.yaml, or one of their own."""
    return name == MAIN_FILE or "/" in name or ("services" in tree and "region" not in tree)


def service_files(texts: Mapping[str, bytes]) -> dict[str, str]:
    """Return the file of each service, by its name as it is written, in a valid configuration."""
    trees = {name: read(name, texts[name]).tree for name in texts if is_settings_file(name)}
    return {service: name for name, tree in trees.items() for service in tree.get("services", ())}


def read_documents(texts: ConfigTexts) -> tuple[Document, dict[str, Document]]:
    """Return gslb.yaml with all services, and the regions by file name. Raises `ConfigError`."""
    try:
        names = texts.names()
    except OSError as error:
        message = f"can't read the directory: {error.strerror}"
        raise _directory_error(texts, message, NAME_FOLDER) from None
    if MAIN_FILE not in names:
        message = "there is no gslb.yaml here" if names else "the directory is empty"
        raise _directory_error(texts, message, NAME_FOLDER)

    main = _read(texts, MAIN_FILE)
    has_folder = main.tree.get("service_files") is True
    files = [one for one in names if is_settings_file(one) and (has_folder or "/" not in one)]
    if len(files) > 1 + REGIONS_MAX + SERVICES_MAX:
        message = f"a cluster can have {REGIONS_MAX} regions and {SERVICES_MAX:,} services"
        raise _directory_error(texts, f"{message}, and there are more files", "remove some")
    if main.tree:  # or else it couldn't be read
        _report_unread(texts, main, sorted({*names} - {*files}), has_folder=has_folder)
    files.remove(MAIN_FILE)

    regions = {}
    service_count = 0
    for name in files:
        document = _read(texts, name)
        if has_services(name, document.tree):
            _add_services(texts, main, document)
            service_count += 1
        else:
            regions[name] = document
    if len(regions) > REGIONS_MAX:
        message = f"a cluster can have {REGIONS_MAX} regions, and there are {len(regions)}"
        raise _directory_error(texts, message, "remove some: one file is one region")
    if has_folder and not service_count and not texts.is_saved and volume_version(texts.directory):
        main.add_at(
            ("service_files",),
            "the ConfigMap has no file of services, and kubectl leaves folders out",
            "add `--from-file config/services`, or remove this key",
        )
    return main, regions


def _directory_error(texts: ConfigTexts, message: str, remedy: str) -> ConfigError:
    return ConfigError([ConfigProblem(str(texts.directory), 0, "", message, remedy)])


def _read(texts: ConfigTexts, name: str) -> Document:
    path = texts.directory / name
    try:
        return read(str(path), texts.read(path, FILE_BYTES_MAX))
    except OSError as error:
        document = Document(str(path), YamlMapping(1))
        document.add(0, f"can't read the file: {error.strerror}", "make it readable, or remove it")
        return document


def _report_unread(
    texts: ConfigTexts, main: Document, names: Iterable[str], *, has_folder: bool
) -> None:
    for name in names:
        if not name.lower().endswith((".yaml", ".yml")):
            continue
        if "/" not in name:
            is_error, remedy = name.endswith(".yml"), "name it .yaml"
        elif has_folder:
            is_error, remedy = True, f"name it .yaml, and put it directly into {SERVICES}/"
        else:
            is_error = False
            remedy = "write `service_files: true` in gslb.yaml, or give the folder another name"
        file = str(texts.directory / name)
        problem = ConfigProblem(file, 0, "", "this file would not be read", remedy)
        (main.problems if is_error else main.tolerated).append(problem)


def _add_services(texts: ConfigTexts, main: Document, document: Document) -> None:
    """Move the services and the errors of a file into gslb.yaml."""
    # Otherwise many small files could multiply what the aliases of one file may expand to.
    main.value_count += document.value_count
    main.text_bytes += document.text_bytes
    if main.value_count > VALUES_MAX or main.text_bytes > TEXT_BYTES_MAX:
        message = (
            f"gslb.yaml and the files of services have more than {VALUES_MAX:,} values or "
            f"{TEXT_BYTES_MAX >> 20} MiB of text"
        )
        raise _directory_error(texts, message, "an alias counts with all its values: use fewer")

    own = document.tree.get("services")
    if document.tree and not isinstance(own, YamlMapping):
        remedy = "begin it with `services:`, and write them below that, as in gslb.yaml"
        document.add(document.line("services"), "the file has no services", remedy)
    elif document.tree:
        for key in document.tree.keys() - {"services"}:
            document.add_at((key,), "a file of services has no other keys", "move it to gslb.yaml")
        if main.tree and main.tree.get("services") is None:
            main.tree.put("services", YamlMapping(main.tree.line), main.tree.line)
        if isinstance(services := main.tree.get("services"), YamlMapping):
            moved = copied_from(document.file, own)
            for name, service in moved.items():
                if name in services:
                    remedy = f"it is in {main.place('services', name)}, too: remove one"
                    document.add_at(("services", name), "this service is defined twice", remedy)
                else:
                    services.put(name, service, moved.lines[name])
    main.empty_keys |= document.empty_keys
    main.problems += document.problems
    main.tolerated += document.tolerated


def complete_documents(texts: ConfigTexts) -> tuple[Document, dict[str, Document]]:
    """Like `read_documents`, for a valid configuration. The regions have the shared `balancer`."""
    main, regions = read_documents(texts)
    for region in regions.values():
        region.tree = expand(region.tree, RegionFile)
        add_shared_balancer(main, region)
    return main, regions
