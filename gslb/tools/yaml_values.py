"""Formats values for the YAML files that commands write."""

import json
import re
from collections.abc import Mapping

# Strings that YAML allows without quotes, and those of them that it would read as another type
_is_plain = re.compile(r"(?:https?://)?[A-Za-z0-9_/][A-Za-z0-9_./@-]*").fullmatch
_NUMBER = r"0[ox][0-9a-f]*|[0-9]++(?:\.[0-9]*+)?(?:e-?[0-9]++)?"
_is_other_type = re.compile(rf"(?i:true|false|null|yes|no|on|off|y|n|{_NUMBER})").fullmatch


def flow(value: object) -> str:
    """Render a value in YAML's flow style, on one line and with quotes only where necessary."""
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{flow(key)}: {flow(item)}' for key, item in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(flow, value))}]"
    if isinstance(value, str) and _is_plain(value) and not _is_other_type(value):
        return value
    return json.dumps(value, ensure_ascii=False)
