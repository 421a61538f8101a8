"""Validates configuration files as an editor would: with other people's YAML parser and JSON Schema validator."""

import json
from functools import cache
from pathlib import Path
from typing import Any

from jsonschema import Draft7Validator
from ruamel.yaml import YAML

from gslb.config.json_schema import json_schema


@cache
def validator(kind: str) -> Draft7Validator:
    return Draft7Validator(json.loads(json.dumps(json_schema(kind))))


def parse_yaml(text: str) -> Any:
    return YAML(typ="safe", pure=True).load(text)


def schema_errors(path: Path) -> list[str]:
    kind = "cluster" if path.name == "gslb.yaml" else "region"
    content = parse_yaml(path.read_text())
    if kind == "region" and isinstance(content, dict) and content.keys() == {"services"}:
        kind = "services"
    errors = validator(kind).iter_errors(content)
    return [f"JSON Schema: {error.json_path}: {error.message}" for error in errors]
