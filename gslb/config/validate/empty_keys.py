"""Reports keys without a value that look as if they switched something on.

In YAML, `tls:` is `tls: null`, which is the same as no `tls` at all. An explicit `null` is accepted.
"""

from typing import Any, Literal, get_args, get_origin

from pydantic.fields import FieldInfo

from gslb.config.files.diagnostics import how_to_enable
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.match import MatchSection
from gslb.config.schema.plugins import KeyPath
from gslb.config.yaml_tree import YamlMapping, YamlSequence
from gslb.model.keys import bare, fields_of

# Optional sections, booleans and choices are switches, except for these, which only change a default.
_NEUTRAL = {"timeouts", "request_headers", "response_headers", "mode", "level"}
_OTHER_SWITCHES = {"check", "client_ca", "tcp"}


def check_empty_keys(document: Document, model: type) -> None:
    """Report each empty key of a file that leaves a feature off."""
    if document.empty_keys:
        _check_value(document, document.tree, model, ())


def _check_value(document: Document, value: Any, annotation: Any, path: KeyPath) -> None:
    kind = bare(annotation)
    if isinstance(value, YamlSequence) and get_origin(kind) is tuple:
        for index, item in enumerate(value):
            _check_value(document, item, get_args(kind)[0], (*path, index))
    elif isinstance(value, YamlMapping):
        fields = fields_of(kind)
        for key, item in value.items():
            if get_origin(kind) is dict:
                _check_value(document, item, get_args(kind)[1], (*path, key))
            elif key not in fields:
                continue
            elif item is not None:
                _check_value(document, item, fields[key].annotation, (*path, key))
            elif document.has_no_value(value, key):
                _check_empty(document, (*path, key), fields[key], is_condition=kind is MatchSection)


def _check_empty(
    document: Document, path: KeyPath, field: FieldInfo, *, is_condition: bool
) -> None:
    key = str(path[-1])
    kind = bare(field.annotation)
    if is_condition:
        message = "this key has no value, so the route matches any"
        document.tolerate(path, message, "give it a value, or remove it")
        return
    if key in _NEUTRAL or field.default not in (None, ""):
        return
    if fields_of(kind):
        remedy = how_to_enable(key, kind)
    elif kind is bool:
        remedy = "write true"
    elif get_origin(kind) is Literal:
        remedy = f"write {' or '.join(str(one).lower() for one in get_args(kind))}"
    elif key in _OTHER_SWITCHES:
        remedy = "give it a value"
    else:
        return
    document.tolerate(path, "this key has no value, so it is ignored", f"{remedy}, or remove it")
