"""Serves the active configuration, so that commands don't depend on files that may be outdated."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

from ruamel.yaml.nodes import MappingNode, Node, SequenceNode

from gslb.admin.config_responses import ActiveConfig, AdminUrls
from gslb.admin.configured_nodes import configured_nodes
from gslb.admin.handlers import Operations
from gslb.admin.operators import CONFIG
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.files.yaml_reader import FILE_BYTES_MAX, new_pure_parser
from gslb.control.plans.component import Plans
from gslb.http.secret_fields import is_secret_field
from gslb.runtime.component import Component

# The schema refuses inline secrets, except in URLs. What follows the group is the secret.
_SECRETS_IN_URLS = (
    re.compile(rb"(://[^\s/:@]*+:)[^\s/]+(?=@)"),
    re.compile(rb"""([?&](?:sentinel_|ssl_)?password=)[^\s&"']*[^\s&"',\]}]"""),
    re.compile(rb"""(webhook["']?:\s++["']?https?://[^\s/?]++[/?])[^\s"']*[^\s"',\]}]"""),
)
# Header fields of checks and routes may have secrets, too.
_HEADER_KEYS = {"headers", "request_headers", "response_headers", "subrequest_headers"}


class ConfigApi(Component):
    """Serves `GET /config` and `GET /admin-urls`."""

    def __init__(self, node: str, plans: Plans) -> None:
        self._node = node
        self._plans = plans
        self._yaml_versions: dict[str, str] = {}  # only for the version of the active revision

    def add_routes(self, api: Operations) -> None:
        api.get(CONFIG, "The active configuration; it needs the scope `operate`", self._config)
        api.get("/admin-urls", "The admin URLs of all configured nodes", self._admin_urls)

    async def _config(self) -> ActiveConfig:
        active = self._plans.revisions.active
        packed = await asyncio.to_thread(_redacted, active)
        return ActiveConfig(self._node, active.version, bool(active.manifest), packed)

    async def _admin_urls(self) -> AdminUrls:
        nodes = configured_nodes(self._plans.config)
        active = self._plans.revisions.active
        if active.packed and active.version not in self._yaml_versions:
            self._yaml_versions = {active.version: await asyncio.to_thread(_yaml_version, active)}
        yaml_version = self._yaml_versions.get(active.version, "")
        return AdminUrls(self._node, nodes, yaml_version, bool(self._plans.config.node_keys))


def _yaml_version(revision: Revision) -> str:
    return ConfigTexts(Path(), revision.unpack()).yaml_version(FILE_BYTES_MAX)


def _redacted(revision: Revision) -> str:
    """Return the packed texts without passwords, the paths of webhooks and secret header fields."""
    texts = revision.unpack()
    for name in texts:
        if name.endswith(".yaml"):
            for pattern in _SECRETS_IN_URLS:
                texts[name] = pattern.sub(rb"\1REDACTED", texts[name])
            if b"headers" in texts[name]:
                texts[name] = _without_secret_fields(texts[name].decode("utf-8-sig")).encode()
    return Revision.of(texts).packed


def _without_secret_fields(text: str) -> str:
    """Replace the values of secret header fields in valid YAML, which stays a valid configuration."""
    replacements = dict(_secret_fields(new_pure_parser().compose(text)))
    parts = []
    position = 0
    for node in sorted(replacements, key=lambda node: node.start_mark.index):
        anchor = f"&{node.anchor} " if node.anchor else ""
        parts += [text[position : node.start_mark.index], f'{anchor}"{replacements[node]}"']
        written = text[node.start_mark.index : node.end_mark.index]
        position = node.start_mark.index + len(written.rstrip())  # a block ends with line breaks
    return "".join([*parts, text[position:]])


def _secret_fields(
    node: Node, *, in_headers: bool = False, is_secret: bool = False
) -> Iterator[tuple[Node, str]]:
    """Yield each scalar with a secret, and what replaces it. Checks write `Name: value`."""
    if isinstance(node, MappingNode):
        for key, value in node.value:
            yield from _secret_fields(
                value,
                in_headers=in_headers or key.value in _HEADER_KEYS,
                is_secret=is_secret or (in_headers and bool(is_secret_field(key.value))),
            )
    elif isinstance(node, SequenceNode):
        for item in node.value:
            yield from _secret_fields(item, in_headers=in_headers, is_secret=is_secret)
    elif is_secret and node.tag == "tag:yaml.org,2002:str":  # not `{present: true}`
        yield node, "REDACTED"
    elif in_headers:
        name, colon, _ = node.value.partition(":")
        if colon and is_secret_field(name):
            yield node, f"{name}: REDACTED"
