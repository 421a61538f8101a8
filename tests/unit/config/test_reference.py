"""docs/reference/configuration.md says what the models say."""

import re
from pathlib import Path
from typing import get_args

from gslb.config.reference import MARKER, describe_key, reference
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import adapter_of
from gslb.config.schema.region import Check, RegionFile
from gslb.health.checks.http import EXPECT_DEFAULT
from gslb.model.keys import Section, bare, fields_of

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/configuration.md"
PROSE, _, TABLES = PAGE.read_text().partition(MARKER)


def test_the_reference_document_is_up_to_date():
    assert reference() == MARKER + TABLES, "run `make reference`"


def field_at(path):
    """Return the field of a key such as `services.HOST.ttl.max`. Raises KeyError."""
    fields = fields_of(ClusterFile) | fields_of(RegionFile)
    for key, placeholder in re.findall(r"(\w+)(\.[A-Z]+)?", path):
        field = fields[key]
        kind = bare(field.annotation)
        fields = fields_of(get_args(kind)[1] if placeholder else kind)
    return field


def default_of(field):
    if field.is_required():
        return "required"
    _, _, default = describe_key(field).partition("; default: ")
    return f"default: {default}" if default else "optional"


def test_the_common_settings_exist_and_have_these_defaults():
    documented = dict(re.findall(r"^\*\*`(.+)`\*\* \((.+)\)$", PROSE, re.MULTILINE))
    assert len(documented) == PROSE.count("\n**`") > 0
    assert documented == {path: default_of(field_at(path)) for path in documented}


def test_every_key_is_in_the_reference_document():
    text = reference()
    for model in (ClusterFile, RegionFile):
        for key, field in fields_of(model).items():
            assert f"| `{key}` |" in text
            assert field.description
    for phrase in ("*required*", "duration, 10ms to 1d", "| `30s` |", "`text` or `json`"):
        assert phrase in text


def test_the_statuses_that_a_check_accepts_differ_by_its_place():
    """A pool's server may redirect; that says nothing about another balancer."""
    rule = adapter_of(Check).validate_python({"type": "http"})
    (row,) = (
        line
        for line in (PAGE.parent / "../reference/health.md").read_text().splitlines()
        if "expected statuses" in line
    )
    assert f"without any, `{EXPECT_DEFAULT}`" in row
    assert f"for regions and services `{rule.check.expect}`" in row


def test_keys_are_written_as_in_the_configuration():
    """Not by the names that the code has for them, as `wait` for `for`."""
    keys = set(re.findall(r"^\| `(\w+)` \|", PAGE.read_text(), re.MULTILINE))
    models = [Section]
    aliases = {}
    for model in models:
        models += model.__subclasses__()
        if model.__module__.startswith("gslb.config."):
            aliases |= {
                name: field.alias
                for name, field in model.model_fields.items()
                if field.alias != name
            }
    assert aliases
    assert keys >= set(aliases.values())
    assert not keys & (aliases.keys() - aliases.values())


def test_no_table_is_broken():
    for line in reference().splitlines():
        if line.startswith("|"):
            cells = line.replace("\\|", "").count("|") - 1
            assert cells == 4, line
