"""Loads a configuration directory: `load` returns the `Config`, or reports all errors at once.

Validation continues after an error: the invalid value is removed, and the rest is still checked
against the other files.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import Literal

from pydantic import ValidationError

from gslb.config.compile.plan import compile_plan
from gslb.config.files.diagnostics import remove_invalid, report
from gslb.config.files.documents import read_documents
from gslb.config.files.shared_balancer import add_shared_balancer, has_own_nodes
from gslb.config.files.source import KeyChecks, Source
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.requests.table import route_tables
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config, MainFile
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.short_forms import expand
from gslb.config.service_routes import add_service_routes
from gslb.config.validate.boundary import check_boundary
from gslb.config.validate.child_zones import check_ds_records
from gslb.config.validate.client_certificates import check_client_certificates
from gslb.config.validate.config import check_all
from gslb.config.validate.customer_domains import check_customer_domains, check_unnamed_sites
from gslb.config.validate.empty_keys import check_empty_keys
from gslb.config.validate.error_pages import check_error_pages
from gslb.config.validate.failback import check_failback
from gslb.config.validate.guards import check_guards
from gslb.config.validate.headers import check_headers
from gslb.config.validate.hosts import check_hosts
from gslb.config.validate.keys import check_keys
from gslb.config.validate.locations import check_countries, check_subdivisions
from gslb.config.validate.logins import check_logins
from gslb.config.validate.nginx_syntax import check_nginx_syntax
from gslb.config.validate.password_files import check_password_files
from gslb.config.validate.plaintext import check_plaintext
from gslb.config.validate.reachability import check_reachability
from gslb.config.validate.route_count import check_route_count
from gslb.config.validate.secrets import check_secrets
from gslb.config.validate.services import check_region_names
from gslb.config.validate.shared_balancer import check_shared_balancer, once_for_all
from gslb.config.validate.trust import check_trust
from gslb.config.validate.urls import check_urls
from gslb.config.validate.witnesses import check_witnesses
from gslb.config.yaml_tree import YamlMapping
from gslb.errors import ConfigError, ConfigProblem
from gslb.model.keys import Section

CREDENTIALS = "$CREDENTIALS_DIRECTORY"
SECRET_BYTES_MAX = 4096
REMOVALS_MAX = 20  # rounds of removing invalid values from a file


@dataclass(frozen=True, slots=True)
class ConfigFolder:
    """The `ValidationContext` of a configuration directory. For ``environment``, see `load`."""

    directory: Path
    environment: Mapping[str, str] | None
    texts: ConfigTexts

    def resolve(self, path: str) -> Path:
        """Resolve a path, which may start with systemd's credentials directory."""
        name, _, rest = path.partition("/")
        credentials = (self.environment or {}).get(CREDENTIALS[1:]) if name == CREDENTIALS else None
        return Path(self.directory, path) if credentials is None else Path(credentials, rest)

    def read_file(self, path: Path, size_max: int) -> bytes:
        return self.texts.read(path, size_max)

    def read_secret(self, path: Path) -> str:
        return read_text(path, SECRET_BYTES_MAX) if self.has_secrets else _placeholder(str(path))

    def variable(self, name: str) -> str | None:
        return _placeholder(name) if self.environment is None else self.environment.get(name)

    @property
    def has_secrets(self) -> bool:
        return self.environment is not None


def _placeholder(source: str) -> str:
    """Return a substitute for a secret that isn't read: valid as any key, and unique per source."""
    return blake2b(source.encode(), digest_size=32).hexdigest()


def read_text(path: Path, size_max: int) -> str:
    """Read a UTF-8 file of at most ``size_max`` bytes.

    Raises:
        ValueError: With a message for users.
    """
    try:
        with path.open("rb") as file:
            data = file.read(size_max + 1)
    except OSError as error:
        raise ValueError(f"can't read {path}: {error.strerror}") from error
    if len(data) > size_max:
        raise ValueError(f"{path} is longer than {size_max:,} bytes")
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise ValueError(f"{path} is not UTF-8 text") from error


def load(
    directory: Path,
    *,
    environment: Mapping[str, str] | None,
    keys: KeyChecks | None = None,
    zones: ZoneCache | None = None,
    geo_files: bool = True,
    texts: ConfigTexts | None = None,
    strict: bool = False,
) -> Config:
    """Load and validate a configuration: ``gslb.yaml``, and the files of regions and services.

    Args:
        directory: The configuration directory. Paths in the files are relative to it.
        environment: The variables for ``{env: NAME}`` secrets. With None, no secrets are read, and
            placeholders are used instead.
        keys: Which certificates and keys to read and check, or None for none. If it has a time,
            errors that don't keep a node from starting are reported, too.
        zones: A cache for compiled zones.
        geo_files: Whether the GeoIP databases must exist.
        texts: Reads the files, and keeps their texts.
        strict: Whether to refuse what `Document.tolerate` reports, as commands do that check or
            write a new configuration. Otherwise it is in `Config.tolerated`.

    Raises:
        ConfigError: With all problems that were found, ordered by file and line.
    """
    texts = texts or ConfigTexts(directory)
    main_file, region_files = read_documents(texts)
    documents = [main_file, *region_files.values()]
    check_route_count(main_file)
    if strict and (oversized := [one for one in documents if one.is_oversized]):
        raise ConfigError([problem for one in oversized for problem in one.tolerated])
    folder = ConfigFolder(directory.absolute(), environment, texts)
    _share_balancer(main_file, documents[1:], folder)
    main: Source[ClusterFile] = _validate_document(main_file, MainFile, folder)
    regions = [_validate_document(document, RegionFile, folder) for document in documents[1:]]
    add_service_routes(main, regions)
    config = check_all(main, regions, texts, zones, geo_files=geo_files)
    check_nginx_syntax(main, regions)
    check_error_pages(main, regions)
    if main.model is not None:
        check_secrets(main.document, main.model)
    if config is not None:
        check_witnesses(main.document, config, environment)
    if keys is not None and keys.files:
        check_keys(main, regions, keys, config)
        check_password_files(regions, keys)
    if keys is not None and keys.now is not None:
        check_urls(main, regions)
        check_hosts(main, regions)
        check_client_certificates(regions)
        check_reachability(main, regions, keys)
        if config is not None:
            check_ds_records(main.document, config)
    if config is not None and not any(one.problems for one in documents):
        check_plaintext(main.document, regions, config)
        check_trust(main.document, regions, config)
        check_failback(main.document, config)
        check_customer_domains(main.document, config)
    # Commands that only talk to a node pass no `keys`, and may not have compiled the zones.
    if keys is not None and config is not None and not any(one.problems for one in documents):
        check_region_names(main.document, config)
    if (keys is not None or strict) and config is not None:
        check_countries(main.document, config)
        check_subdivisions(main.document, config)
        if not any(one.problems for one in documents):
            check_headers(main, regions, config)
            plan = compile_plan(config)
            tables = route_tables(config, plan)
            check_unnamed_sites(main.document, config, tables)
            if keys is not None and keys.now is not None:
                check_logins(main, regions, config, plan, tables)
            check_boundary(regions, config, plan, tables)
            check_guards(main, regions, config, tables)
    problems = _all_problems(main_file, regions, "problems")
    tolerated = _all_problems(main_file, regions, "tolerated")
    if strict:
        problems += tolerated
    if problems or config is None:
        raise ConfigError(_in_order(problems, main.document.file), config)
    update = {"tolerated": _in_order(tolerated, main.document.file)}
    return config.model_copy(update=update) if tolerated else config  # a copy is compiled again


def load_settings(texts: ConfigTexts) -> Config:
    """Load a configuration without the secrets and databases, which only its hosts have."""
    return load(texts.directory, environment=None, geo_files=False, texts=texts)


def _in_order(problems: list[ConfigProblem], main_file: str) -> tuple[ConfigProblem, ...]:
    return tuple(sorted(problems, key=lambda one: (one.file != main_file, one.file, one.line)))


def _share_balancer(main: Document, regions: Sequence[Document], folder: ConfigFolder) -> None:
    """Write out the short forms of all files, and move `balancer` from gslb.yaml to the regions."""
    main.tree = expand(main.tree, MainFile)
    for region in regions:
        region.tree = expand(region.tree, RegionFile)
    if main.tree.get("balancer") is None:
        return
    shared = Document(main.file, YamlMapping(1), main.problems, empty_keys=main.empty_keys)
    section = expand(main.tree["balancer"], BalancerSection)
    shared.tree.put("balancer", section, main.line("balancer"))
    main.tree.remove_at("balancer")
    for region in regions:
        add_shared_balancer(shared, region)
    try:
        RegionFile.model_validate_json(json.dumps(shared.tree), context=folder)
    except ValidationError as error:  # always, since it lacks a name and a place
        check_shared_balancer(shared, error.errors(include_url=False), regions)


def _all_problems(
    main: Document, regions: Sequence[Source[RegionFile]], kind: Literal["problems", "tolerated"]
) -> list[ConfigProblem]:
    problems: list[ConfigProblem] = list(getattr(main, kind))
    in_main: dict[str, list[ConfigProblem]] = {}
    for source in regions:
        found: list[ConfigProblem] = getattr(source.document, kind)
        problems += (one for one in found if one.file != main.file)
        if has_own_nodes(source.document.tree):
            name = source.region or Path(source.document.file).name
            in_main[name] = [one for one in found if one.file == main.file]
    return problems + once_for_all(in_main)


def _keys_of(value: object) -> frozenset[str]:
    """Return the keys of a value that isn't validated yet, and so may not be a mapping."""
    return frozenset(value) if isinstance(value, YamlMapping) else frozenset()


def _validate_document[S: Section](
    document: Document, model: type[S], folder: ConfigFolder
) -> Source[S]:
    """Validate a file against its schema, add errors to the document, and remove invalid values."""
    tree = document.tree
    region = tree.get("region")
    balancer = tree.get("balancer")
    zones = tree.get("zones")
    pools = balancer.get("pools") if isinstance(balancer, YamlMapping) else None
    limits = balancer.get("limits") if isinstance(balancer, YamlMapping) else None
    source: Source[S] = Source(
        document,
        model=None,
        region=region if isinstance(region, str) else "",
        pools=_keys_of(pools),
        zones=_keys_of(zones),
        limits=_keys_of(limits),
    )
    if document.problems and not tree:
        return source  # it could not be read: don't also report that it is empty
    for attempt in range(REMOVALS_MAX):
        try:
            source.model = model.model_validate_json(json.dumps(tree), context=folder)
        except ValidationError as error:
            errors = error.errors(include_url=False)
            if attempt == 0:
                report(document, model, errors)
            recovered = remove_invalid(document, errors)
            if model is MainFile and "cluster" not in tree:
                tree.put("cluster", "unnamed", 1)
            elif not recovered:
                break
        else:
            break
    check_empty_keys(document, model)
    return source
