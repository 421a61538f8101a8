"""What needs no nodes: the rows hold all pairs, the settings all keys, and the checks can fail."""

import itertools
import time
from collections.abc import Iterator

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.json_schema import json_schema
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.lab.combinations.rows import all_rows, described, parsed, shrink
from tests.lab.combinations.run import judge
from tests.lab.combinations.setting import UNSET
from tests.lab.combinations.settings import CONFLICTS, DEFAULTS, SETTINGS, draft_of, is_allowed
from tests.lab.combinations.settings.services import can_spill_over
from tests.lab.combinations.site import Site

SECTIONS = ("listen", "routes", "pools")  # of a region's `balancer`
# The keys that no setting has, and why. The keys below them are excluded, too.
EXCLUDED = {
    "listen.tls.certificates.passphrase_file": "it only matters while the key is read",
    "pools.tls.passphrase_file": "it only matters while the key is read",
    "routes.rewrite_location": "it only omits steps, so that a Location stays as it is",
    "routes.request_headers.skip_inherited": "it only omits rules of a service from the Plan",
    "routes.response_headers.skip_inherited": "it only omits rules of a service from the Plan",
    "pools.health.port": "it changes where the prober connects, and nothing about a request",
    "pools.health.tls": "it changes how the prober connects, and nothing about a request",
    "pools.health.shed_load": "it only makes servers count as full, and needs an overload",
    "pools.single_active": "it only narrows the servers of a TCP pool, and refuses the others' keys",
    **dict.fromkeys(
        ("listen.may_bypass", "routes.may_bypass", "pools.virtual_hosts"),
        "only `gslb check` and the previews read it",
    ),
    "pools.discover": "it only adds servers, and needs a resolver or Kubernetes",
    "pools.scaling": "it only adds and removes servers, and needs a driver",
}


@pytest.fixture(scope="module")
def rows():
    return all_rows()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return Site(tmp_path_factory.mktemp("site"))


@pytest.mark.slow
def test_each_allowed_pair_is_in_a_row(rows):
    assert all(is_allowed(row) for row in rows)
    for names in itertools.combinations(SETTINGS, 2):
        pairs = itertools.product(*(SETTINGS[name].values for name in names))
        allowed = {pair for pair in pairs if is_allowed(dict(zip(names, pair, strict=True)))}
        assert {(row[names[0]], row[names[1]]) for row in rows} == allowed, names


@pytest.mark.slow
def test_each_mode_of_spillover_is_in_a_row_that_can_move_clients(rows):
    """That takes more than a pair of settings."""
    able = [row for row in rows if can_spill_over(row) and row["no_region_retry"] == UNSET]
    assert {row["spillover"] for row in able} == set(SETTINGS["spillover"].values)


def test_each_setting_has_a_promise():
    assert [name for name, setting in SETTINGS.items() if not setting.promises] == []


def keys_in(schema: dict, definitions: dict, path: str, value: object = ...) -> Iterator[str]:
    """Yield the paths of the keys that a schema has, or only of those that a `value` of it has."""
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for part in (*schema.get("anyOf", ()), *schema.get("oneOf", ()), *schema.get("allOf", ())):
        yield from keys_in(part, definitions, path, value)

    mapping = value if isinstance(value, dict) else {}
    for key, part in schema.get("properties", {}).items():
        if value is ... or key in mapping:
            yield f"{path}.{key}"
            yield from keys_in(part, definitions, f"{path}.{key}", mapping.get(key, ...))

    elements = value if isinstance(value, list) else list(mapping.values())
    for part in (schema.get("items"), schema.get("additionalProperties")):
        for element in ([...] if value is ... else elements) if isinstance(part, dict) else ():
            yield from keys_in(part, definitions, path, element)


def test_each_key_of_a_listener_a_route_or_a_pool_is_set_or_excluded(site):
    definitions = json_schema("region")["definitions"]
    sections = definitions["BalancerSection"]["properties"]
    known = {key for name in SECTIONS for key in keys_in(sections[name], definitions, name)}
    written = set()
    for setting in SETTINGS.values():
        for value in setting.values:
            balancer = draft_of(site, DEFAULTS | {setting.name: value}).files()["eu"]["balancer"]
            for name in SECTIONS:
                written.update(keys_in(sections[name], definitions, name, balancer[name]))

    below_excluded = tuple(f"{key}." for key in EXCLUDED)
    unset = {key for key in known - written if not key.startswith(below_excluded)}
    assert unset == EXCLUDED.keys(), "write a new key in settings/, or exclude it with a reason"


def problems_of(site, row, folder):
    """Return what `gslb check` reports. A signed zone would need its keys."""
    draft_of(site, row | {"dnssec": UNSET}).write(folder)
    try:
        load(folder, environment={}, keys=KeyChecks(None, time.time()))
    except ConfigError as error:
        return error.problems
    return []


@pytest.mark.slow
def test_each_row_is_accepted(site, rows, tmp_path):
    for row in rows:
        assert not problems_of(site, row, tmp_path), described(row)


@pytest.mark.parametrize("conflict", CONFLICTS, ids="-".join)
def test_a_conflict_is_refused_with_its_file_its_line_and_a_remedy(site, tmp_path, conflict):
    for values in itertools.product(*conflict.values()):
        problems = problems_of(site, DEFAULTS | dict(zip(conflict, values, strict=True)), tmp_path)
        assert problems, values
        assert all(problem.file and problem.line and problem.remedy for problem in problems)


def test_a_check_fails_unless_it_has_claims_and_all_are_true():
    def raising():
        yield "first", 1, 1
        raise KeyError("location")

    assert judge("true", lambda: iter([("status", 200, 200)])) == []
    for claims, detail in [
        (lambda: iter([("status", 502, 200)]), "status: 502 instead of 200"),
        (lambda: iter([]), "nothing has exercised it"),
        (raising, "KeyError: 'location'"),
    ]:
        [failure] = judge("check", claims)
        assert failure.details == [detail]


@pytest.mark.slow
def test_a_failing_row_shrinks_to_its_cause_which_the_command_can_replay(rows):
    cause = {"tls": "yes", "drain": "region"}
    row = next(row for row in rows if cause.items() <= row.items())
    smallest = shrink(row, lambda smaller: cause.items() <= smaller.items())
    assert described(smallest) == "tls=yes,drain=region"
    assert parsed(described(smallest)) == smallest
