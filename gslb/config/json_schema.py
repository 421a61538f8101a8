"""Generates the JSON Schemas of the configuration files, for editors: ``gslb generate schema``.

A schema accepts everything that gslb accepts, and finds wrong keys, types, ranges and units. Rules
that span several keys or files are left to ``gslb check``.

Pydantic's own generator can't be used: it describes what the code gets, not what is written in
YAML, and it knows neither the plug-ins nor the values that have a parser of their own.
"""

import copy
import dataclasses
import inspect
import re
from collections.abc import Iterable, Mapping
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from annotated_types import Ge, Gt, Le, Lt, MaxLen, MinLen
from pydantic import BeforeValidator, PlainValidator, WrapValidator
from pydantic.fields import FieldInfo

from gslb.common.plugins import EXTERNAL_NAME, Registry
from gslb.config.reference import describe_key
from gslb.config.schema.config import MainFile, ServicesFile
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.short_forms import LISTS, takes_one_item
from gslb.health.check import CHECKS, CheckRule
from gslb.model import HealthCheck
from gslb.model.keys import FromText, NullIs, ShortForm, TextLike, WrittenAs, fields_of
from gslb.model.units import Parsed, parse_duration, parse_share, parse_size

Schema = dict[str, Any]

DRAFT = "http://json-schema.org/draft-07/schema#"  # the newest one that all editors support
FILES = {"cluster": MainFile, "region": RegionFile, "services": ServicesFile}

TEXT: Schema = {"type": "string"}
NULL: Schema = {"type": "null"}
PLAIN_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", NoneType: "null"}
# For each constraint, its attribute and its keyword by the type of the value.
CONSTRAINTS: dict[type[Any], tuple[str, dict[str, str]]] = {
    Ge: ("ge", {"integer": "minimum", "number": "minimum"}),
    Gt: ("gt", {"integer": "exclusiveMinimum", "number": "exclusiveMinimum"}),
    Le: ("le", {"integer": "maximum", "number": "maximum"}),
    Lt: ("lt", {"integer": "exclusiveMaximum", "number": "exclusiveMaximum"}),
    MinLen: ("min_length", {"string": "minLength", "array": "minItems", "object": "minProperties"}),
    MaxLen: ("max_length", {"string": "maxLength", "array": "maxItems", "object": "maxProperties"}),
}


def json_schema(file: str) -> Schema:
    """Return the schema of a kind of file, which is a key of `FILES`."""
    generator = _SchemaGenerator()
    root = generator.mapping(FILES[file])
    if balancer := generator.definitions.get(BalancerSection.__name__):
        _require_nothing(balancer, generator.definitions)
        if file == "cluster":
            del balancer["properties"]["routes"]
    return {
        "$schema": DRAFT,
        "title": f"gslb: {file} configuration",
        **root,
        "definitions": generator.definitions,
    }


def _require_nothing(schema: Schema, definitions: dict[str, Schema]) -> None:
    """Make all keys optional that another file may have. Lists are never merged."""
    if any(option.get("type") == "array" for option in schema.get("anyOf", ())):
        return
    schema.pop("required", None)
    if reference := schema.get("$ref"):
        name = reference.rpartition("/")[2]
        if f"{name}.part" not in definitions:  # other keys may need the whole of it
            definitions[f"{name}.part"] = copy.deepcopy(definitions[name])
            _require_nothing(definitions[f"{name}.part"], definitions)
        schema["$ref"] = f"{reference}.part"
    inner = [*schema.get("anyOf", ()), *schema.get("allOf", ()), schema.get("then")]
    inner += *schema.get("properties", {}).values(), schema.get("additionalProperties")
    inner += schema.get("patternProperties", {}).values()
    for one in inner:
        if isinstance(one, dict) and not one.get("$ref", "").endswith(".part"):
            _require_nothing(one, definitions)


# Building blocks


def _any_of(*options: Schema) -> Schema:
    return {"anyOf": [inner for option in options for inner in option.get("anyOf", [option])]}


def _enum(*values: object) -> Schema:
    return {"enum": list(values)}


def _list_of(item: Schema) -> Schema:
    return {"type": "array", "items": item}


def _object(properties: Mapping[str, Schema], required: Iterable[str] = ()) -> Schema:
    schema = {"type": "object", "properties": dict(properties), "additionalProperties": False}
    return {**schema, "required": names} if (names := list(required)) else schema


def _one_key_of(**properties: Schema) -> Schema:
    return {**_object(properties), "minProperties": 1, "maxProperties": 1}


def _matching(pattern: str, example: str) -> Schema:
    # patternErrorMessage is an extension of yaml-language-server and VS Code.
    message = f"Write it like {example}."
    return {**TEXT, "pattern": rf"^\s*{pattern}\s*$", "patternErrorMessage": message}


UNITS: dict[object, Schema] = {
    parse_duration: _matching(r"(\d+(\.\d+)?(ms|s|m|h|d))+", "500ms, 2s or 1m30s"),
    parse_share: _matching(r"\d+(\.\d+)?\s*%", "20%"),
    parse_size: _matching(r"\d+\s?(B|KiB|MiB|GiB)", "512KiB or 1MiB"),
}


class _SchemaGenerator:
    """Converts types to schemas, and collects a definition for each mapping."""

    def __init__(self) -> None:
        self.definitions: dict[str, Schema] = {}

    def mapping(self, model: type[Any]) -> Schema:
        """Return the schema of a `Section` or a dataclass."""
        fields = fields_of(model)
        properties = {key: self._key(field) for key, field in fields.items()}
        return _object(properties, (key for key, field in fields.items() if field.is_required()))

    def _key(self, field: FieldInfo) -> Schema:
        schema = self._value(field.annotation, field.metadata)
        if "$ref" in schema:  # this draft ignores keywords next to a reference
            schema = {"allOf": [schema]}
        return {"description": describe_key(field), **schema}

    def _value(self, annotation: Any, marks: list[Any]) -> Schema:
        """Return the schema of a type with these marks of `Annotated`."""
        while get_origin(annotation) is Annotated:
            annotation, *more = get_args(annotation)
            marks = [*more, *marks]
        schema = self._parsed_value(annotation, marks)
        if schema is None:
            schema = self._plain_value(annotation, marks)
        for mark in marks:
            if isinstance(mark, ShortForm):
                schema = _any_of(schema, self._form(mark.form))
        is_nullable = any(isinstance(mark, NullIs) for mark in marks)
        return _any_of(schema, NULL) if is_nullable else schema

    def _parsed_value(self, annotation: Any, marks: list[Any]) -> Schema | None:
        """Return the schema of a value that is converted before its type applies, or else None."""
        for mark in marks:
            if isinstance(mark, WrittenAs):
                forms = [self._form(form) for form in mark.forms]
                return _any_of(*forms) if len(forms) > 1 else forms[0]
        for mark in marks:
            if isinstance(mark, Parsed):
                return UNITS[mark.parse]
            if isinstance(mark, FromText):
                return TEXT
        if not any(isinstance(m, PlainValidator | BeforeValidator | WrapValidator) for m in marks):
            return None
        if fields_of(annotation):  # the validator fills in defaults
            return {**self.mapping(annotation), "required": []}
        return {}  # it lacks a `WrittenAs`, which a test reports

    def _form(self, form: Any) -> Schema:
        """Return the schema of one form of a `WrittenAs`."""
        if isinstance(form, TextLike):
            return _matching(form.pattern, form.example)
        if isinstance(form, Registry):
            return self._plugin(form)
        if form in (CheckRule, HealthCheck):
            return self._check(form)
        return self._value(form, [])

    def _plain_value(self, annotation: Any, marks: list[Any]) -> Schema:
        origin = get_origin(annotation)
        arguments = get_args(annotation)
        schema: Schema
        if origin in {Union, UnionType}:
            return _any_of(*(self._value(option, marks) for option in arguments))
        if origin is Literal:
            return _enum(*arguments)
        if is_typeddict(annotation):
            keys = get_type_hints(annotation)
            return _one_key_of(**{key: self._value(kind, []) for key, kind in keys.items()})
        if origin in LISTS:
            schema = _list_of(self._value(arguments[0], []))
        elif origin in {dict, Mapping}:
            schema = {"type": "object", "additionalProperties": self._value(arguments[1], [])}
        elif annotation in PLAIN_TYPES:
            schema = {"type": PLAIN_TYPES[annotation]}
        else:
            return self._reference(annotation) if fields_of(annotation) else {}

        for mark in marks:
            attribute, keywords = CONSTRAINTS.get(type(mark), ("", {}))
            if schema["type"] in keywords:
                schema[keywords[schema["type"]]] = getattr(mark, attribute)
        if origin in LISTS and takes_one_item(marks):
            return _any_of(schema, schema["items"])
        return schema

    def _define(self, name: str, schema: Schema) -> Schema:
        self.definitions[name] = schema
        return {"$ref": f"#/definitions/{name}"}

    def _reference(self, model: type[Any]) -> Schema:
        return self._define(model.__name__, self.mapping(model))

    # Plug-ins

    def _options(self, plugin: type[Any]) -> Schema:
        """Return the schema of a plug-in's options, which its docstring describes."""
        hints = get_type_hints(plugin, include_extras=True)
        meanings = _documented_attributes(plugin)
        properties = {}
        required = []
        for field in dataclasses.fields(plugin):
            properties[field.name] = self._value(hints[field.name], [])
            if field.name in meanings:
                properties[field.name] = {
                    "description": meanings[field.name],
                    **properties[field.name],
                }
            if field.default is field.default_factory is dataclasses.MISSING:
                required.append(field.name)
        return _object(properties, required)

    def _plugin(self, registry: Registry[Any]) -> Schema:
        """Return the schema of ``name`` or ``{name: {options}}``."""
        options = {
            name: _any_of(self._define(f"{registry.kind}.{name}", self._options(plugin)), NULL)
            for name, plugin in registry.known().items()
        }
        by_pattern = {_spellings(registry, name): options[name] for name in options}
        # The schema is the same wherever it is made, so it leaves these options to `gslb check`.
        by_pattern[EXTERNAL_NAME] = _any_of({"type": "object"}, NULL)
        with_options = {
            **_one_key_of(**options),
            "patternProperties": by_pattern,
        }
        return self._define(registry.kind, _any_of(_plugin_name(registry), with_options))

    def _check(self, rule: type[Any]) -> Schema:
        """Return the schema of a check: its ``type``, that type's options, and those of ``rule``."""
        common = self.mapping(rule)["properties"]
        any_common: dict[str, Any] = dict.fromkeys(("type", *common), True)
        by_type = []
        for name, check in CHECKS.known().items():
            options = self._options(check)
            options["properties"] |= any_common
            is_type = {"properties": {"type": {"pattern": _spellings(CHECKS, name)}}}
            by_type.append({"if": {**is_type, "required": ["type"]}, "then": options})
        schema = {
            "type": "object",
            "properties": {"type": _plugin_name(CHECKS), **common},
            "required": ["type"],
            "allOf": by_type,
        }
        return self._define(rule.__name__, schema)


def _plugin_name(registry: Registry[Any]) -> Schema:
    """Return a schema that suggests the names of plug-ins, and accepts their other spellings."""
    names = registry.known()
    pattern = "|".join([*(_spellings(registry, name) for name in names), EXTERNAL_NAME])
    message = f"Unknown {registry.kind}. Known: {', '.join(names)}."
    return _any_of(_enum(*names), {**TEXT, "pattern": pattern, "patternErrorMessage": message})


def _spellings(registry: Registry[Any], name: str) -> str:
    """Return a pattern for a name and its aliases, as `Registry.get` accepts them."""
    words = [
        "".join("[_-]" if letter == "_" else f"[{letter}{letter.upper()}]" for letter in word)
        for word in (name, *registry.aliases_of(name))
    ]
    return f"^({'|'.join(words)})$"


def _documented_attributes(plugin: type[Any]) -> dict[str, str]:
    """Return the entries of the section "Attributes" of a docstring."""
    _, _, section = (inspect.getdoc(plugin) or "").partition("Attributes:\n")
    unwrapped = section.replace("\n" + 8 * " ", " ")
    return dict(re.findall(r"^    (\w+): (.*)", unwrapped, re.MULTILINE))
