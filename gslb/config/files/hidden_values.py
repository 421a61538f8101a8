"""Writes a value of the YAML files on one line, without anything that may be a secret.

Previews end up in the logs of CI jobs. The schema refuses most inline secrets, but it can't know
what a header field, a command or a plug-in is given. So these are hidden by their place in the
file, whatever they look like.
"""

import json
import re
from collections.abc import Mapping

from gslb.common.plugins import is_external
from gslb.config.schema.plugins import KeyPath

HIDDEN = "<hidden>"

# The operator chooses the keys in these mappings. A pool may be called `redis`.
_BY_NAME = frozenset(
    {"addresses", "edge_accounts", "edges", "limits", "nameservers", "node_keys", "operators"}
    | {"overflow", "pools", "receivers", "regions", "services", "static_claims", "urls", "zones"}
)
_FIELDS = frozenset({"add", "headers", "query", "set", "subrequest_headers"})  # of messages
_SECRET_KEYS = frozenset(
    {"pagerduty", "password", "secret", "token"}
    | {"alertmanager", "slack", "teams", "webhook"}  # URLs
    | {"limits_redis", "redis", "sessions_redis"}  # likewise
    | {"body", "command", "exec", "send"}
    | _FIELDS
)
# Here, those keys have only the names of header fields, or the text of a page.
_PUBLIC = frozenset({("cors", "headers"), ("forward", "headers"), ("respond", "body")})
_CREDENTIALS = re.compile(r"(?<=://)[^\s/]*(?=@)")
_QUERY = re.compile(r"\?[\w.%\[\]-]++=.*", re.DOTALL)
_is_plain = re.compile(r"[\w/.$<][\w/.$<>@%*?=+:-]*+(?<!:)", re.ASCII).fullmatch


def shown(value: object, path: KeyPath) -> str:
    """Return the value at `path` in the flow style of YAML. Regions are below the key `regions`."""
    keys: tuple[str, ...] = ()
    for part in path:
        keys = _below(keys, part) if isinstance(part, str) else keys
    return _shown(value, keys)


def shown_url(text: str) -> str:
    """Return a URL or a path without its credentials and its query."""
    return _QUERY.sub(f"?{HIDDEN}", _CREDENTIALS.sub(HIDDEN, text))


def is_opaque(value: Mapping[str, object]) -> bool:
    """Return whether what is hidden in a mapping depends on all its keys, so that it can't be split."""
    return _is_reference(value) or _is_external_check(value)


def _is_reference(value: Mapping[str, object]) -> bool:
    return value.keys() in ({"file"}, {"env"})


def _is_external_check(value: Mapping[str, object]) -> bool:
    kind = value.get("type")
    return isinstance(kind, str) and is_external(kind)


def _below(keys: tuple[str, ...], key: str) -> tuple[str, ...]:
    """Add a key of the schema, "*" for a name, or "secret" for the options of a plug-in."""
    if keys and keys[-1] in _BY_NAME:
        return *keys, "*"
    is_plugin = keys[-1:] in {("algorithm",), ("steering",)} or keys[-3:-2] == ("by_location",)
    if is_plugin and is_external(key):
        return *keys, "secret"
    return *keys, key


def _is_secret(keys: tuple[str, ...]) -> bool:
    pairs = zip(("", *keys), keys, strict=False)
    return any(key in _SECRET_KEYS and (parent, key) not in _PUBLIC for parent, key in pairs)


def _shown(value: object, keys: tuple[str, ...]) -> str:
    if isinstance(value, Mapping):
        # `{file: path}` only says where a secret is, unless it is the name of a header field.
        if _is_reference(value) and _FIELDS.isdisjoint(keys):
            keys = ()
        options = (*keys, "secret") if _is_external_check(value) else keys
        entries = (
            f"{_text(key)}: {_shown(item, _below(keys if key == 'type' else options, key))}"
            for key, item in value.items()
        )
        return f"{{{', '.join(entries)}}}"
    if isinstance(value, list):
        return f"[{', '.join(_shown(item, keys) for item in value)}]"
    if value is not None and not isinstance(value, bool) and _is_secret(keys):
        return HIDDEN
    if isinstance(value, str):
        return _text(shown_url(value))
    return json.dumps(value)


def _text(text: str) -> str:
    return text if _is_plain(text) else json.dumps(text, ensure_ascii=not text.isprintable())
