"""Builds a policy, algorithm or check from its name and options: ``{weighted: {by: answer}}``.

The options are validated against the fields of the plug-in's dataclass, so a new plug-in needs no
code here.
"""

import dataclasses
import difflib
import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from pydantic import ValidationError
from pydantic_core import InitErrorDetails, PydanticCustomError

from gslb.common.json_documents import adapter_of
from gslb.common.plugins import Registry, is_external
from gslb.config.schema.short_forms import expand
from gslb.errors import PluginError, UnknownName
from gslb.health.check import CHECKS, CheckRule
from gslb.model import HealthCheck
from gslb.model.keys import ERROR, fields_of, refusal

KNOWN_SHOWN_MAX = 20
SIMILARITY_MIN = 0.6  # difflib's default

KeyPath = tuple[str | int, ...]  # the keys and indexes that lead to a value in a file


def suggest(word: str, choices: Iterable[str], prefix: str = "") -> str:
    """Return a remedy for an unknown name, like ``did you mean 'nearest'? known: …``."""
    names = sorted(choices)
    if not names:
        return f"{prefix}there are none"
    close = next((name for name in names if name.lower() == word.lower()), None)
    close = close or _most_similar(word, reversed(names))
    hint = f"did you mean {close!r}? " if close else ""
    more = ", …" if len(names) > KNOWN_SHOWN_MAX else ""
    return f"{prefix}{hint}known: {', '.join(names[:KNOWN_SHOWN_MAX])}{more}"


def _most_similar(word: str, names: Iterable[str]) -> str:
    """Return what `difflib.get_close_matches` would put first, or "".

    That computes the slow `ratio` of each similar name, and all host names of a zone are similar.
    Here, the best ratio so far rules out most of them by the upper bound.
    """
    matcher = difflib.SequenceMatcher(b=word)
    best = SIMILARITY_MIN, ""
    for name in names:
        matcher.set_seq1(name)
        if (matcher.quick_ratio(), name) > best:
            best = max(best, (matcher.ratio(), name))
    return best[1]


# Errors in nested values


def refusal_at(path: KeyPath, text: str, remedy: str) -> ValidationError:
    """Create an error for the value at ``path``, relative to the value being validated."""
    details = InitErrorDetails(type=refusal(text, remedy), loc=path, input=None)
    return ValidationError.from_exception_data("value", [details])


def errors_below(error: ValidationError, prefix: KeyPath) -> list[InitErrorDetails]:
    """Return the errors of a nested value, with ``prefix`` added to their paths."""
    details: list[InitErrorDetails] = []
    for item in error.errors(include_url=False):
        context = item.get("ctx", {})
        kind = (
            PydanticCustomError(ERROR, "{text}", context) if item["type"] == ERROR else item["type"]
        )
        details.append(
            InitErrorDetails(
                type=kind, loc=(*prefix, *item["loc"]), input=item["input"], ctx=context
            )
        )
    return details


# Building


def validate(cls: Any, value: Any, context: Any = None) -> Any:
    """Validate ``value`` as a ``cls``, strictly: text is not a number, nor a number a boolean."""
    return adapter_of(cls).validate_json(
        json.dumps(expand(value, cls)), strict=True, context=context
    )


def build(
    registry: Registry[Any],
    name: Any,
    options: Any,
    *,
    name_at: KeyPath,
    options_at: KeyPath,
    beside: Iterable[str] = (),
) -> Any:
    """Instantiate the plug-in called ``name``.

    Args:
        registry: The plug-ins of this kind.
        name: The name, as written in the file.
        options: The options, as written in the file.
        name_at: The path of the name, relative to the value being validated.
        options_at: The path of the options.
        beside: Other keys that are valid next to the options, for suggestions.

    Raises:
        ValidationError: If the name or the options are invalid.
    """
    if not isinstance(name, str):
        raise refusal_at(
            name_at, f"this names no {registry.kind}", f"known: {', '.join(registry.known())}"
        )
    try:
        cls = registry.get(name)
    except (UnknownName, PluginError) as error:
        raise refusal_at(name_at, error.message, error.remedy) from None
    fields = [field.name for field in dataclasses.fields(cls)]
    if not isinstance(options, Mapping):
        remedy = f"{name} has none"
        if fields:
            remedy = f"write {{{name}: {{option: value}}}}; known: {', '.join(fields)}"
        raise refusal_at(options_at, "these are not options", remedy)

    details: list[InitErrorDetails] = []
    for key in [key for key in options if key not in fields]:
        remedy = suggest(key, (*fields, *beside))
        if is_external(name):
            remedy += "; a node knows those of an upgraded package only after `gslb restart`"
        unknown = refusal(f"unknown key {key!r}", remedy)
        details.append(InitErrorDetails(type=unknown, loc=(*options_at, key), input=None))
    try:
        plugin = validate(cls, {key: value for key, value in options.items() if key in fields})
        if is_external(name):
            registry.verify(plugin, reserved=beside)
    except ValidationError as error:
        details += errors_below(error, options_at)
    except (Exception, SystemExit) as error:
        if not is_external(name):
            raise
        broken = registry.broken(name, error)
        raise refusal_at(name_at, broken.message, broken.remedy) from error
    if details:
        raise ValidationError.from_exception_data("value", details)
    return plugin


def build_check[C: (HealthCheck, CheckRule)](
    cls: type[C], value: Mapping[str, object], context: Any = None
) -> C:
    """Build a ``cls`` from a mapping with its own keys, a check's ``type`` and the check's options.

    Raises:
        ValidationError: If any of them is invalid.
    """
    own_keys: Collection[str] = fields_of(cls)
    options = {key: item for key, item in value.items() if key not in {"type", *own_keys}}
    details: list[InitErrorDetails] = []
    try:
        rule = validate(cls, {key: item for key, item in value.items() if key in own_keys}, context)
    except ValidationError as error:
        details += errors_below(error, ())
    try:
        check = build(
            CHECKS,
            value.get("type"),
            options,
            name_at=("type",),
            options_at=(),
            beside=("type", *own_keys),
        )
    except ValidationError as error:
        details += errors_below(error, ())
    if details:
        raise ValidationError.from_exception_data("value", details)
    return dataclasses.replace(rule, check=check)  # type: ignore[no-any-return]  # it is a `cls`


def from_config(registry: Registry[Any], value: Any) -> Any:
    """Build a plug-in from ``name`` or ``{name: {options}}``, or raise a validation error."""
    if isinstance(value, str):
        return build(registry, value, {}, name_at=(), options_at=())
    if isinstance(value, Mapping) and len(value) == 1:
        ((name, options),) = value.items()
        return build(
            registry, name, {} if options is None else options, name_at=(name,), options_at=(name,)
        )
    remedy = f"write a name, or {{name: {{option: value}}}}; known: {', '.join(registry.known())}"
    raise refusal(f"this names no {registry.kind}", remedy)
