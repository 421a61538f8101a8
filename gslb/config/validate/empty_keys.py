"""Reports keys without a value that look as if they switched something on.

In YAML, `tls:` is `tls: null`, which is the same as no `tls` at all. An explicit `null` is accepted.
"""

from __future__ import annotations

from typing import Any, get_args, get_origin

from pydantic.fields import FieldInfo

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.plugins import KeyPath
from gslb.config.yaml_tree import YamlMapping, YamlSequence
from gslb.model.keys import bare, fields_of

# Without content, these sections mean the same whether they are present or not.
_NEUTRAL_SECTIONS = {"timeouts", "request_headers", "response_headers"}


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
            elif (value.lines[key], key) in document.empty_keys and (
                remedy := _how_to_enable(key, fields[key])
            ):
                message = "this key has no value, so it is ignored"
                document.tolerate((*path, key), message, f"{remedy}, or remove it")


def _how_to_enable(key: str, field: FieldInfo) -> str | None:
    """Return how to switch on what an empty key leaves off, or None if it is no switch."""
    inner = fields_of(field.annotation)
    if not inner or field.default is not None or key in _NEUTRAL_SECTIONS:
        return None
    required = [name for name, one in inner.items() if one.is_required()]
    return f"give it {', '.join(required)}" if required else f"write `{key}: {{}}` to switch it on"
