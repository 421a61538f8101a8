"""Serves the active configuration, so that commands don't depend on files that may be outdated."""

from __future__ import annotations

import asyncio
import re

from gslb.admin.config_responses import ActiveConfig, AdminUrls, configured_nodes
from gslb.admin.handlers import Operations
from gslb.admin.operators import CONFIG
from gslb.config.files.texts import Revision
from gslb.control.plans.component import Plans
from gslb.runtime.component import Component

# The schema refuses inline secrets, except in URLs. What follows the group is the secret.
_SECRETS_IN_URLS = (
    re.compile(rb"(://[^\s/:@]*+:)[^\s/]+(?=@)"),
    re.compile(rb"""([?&](?:sentinel_|ssl_)?password=)[^\s&"']*[^\s&"',\]}]"""),
    re.compile(rb"""(webhook["']?:\s++["']?https?://[^\s/?]++[/?])[^\s"']*[^\s"',\]}]"""),
)


class ConfigApi(Component):
    """Serves `GET /config` and `GET /admin-urls`."""

    def __init__(self, node: str, plans: Plans) -> None:
        self._node = node
        self._plans = plans

    def add_routes(self, api: Operations) -> None:
        api.get(CONFIG, "The active configuration; it needs the scope `operate`", self._config)
        api.get("/admin-urls", "The admin URLs of all configured nodes", self._admin_urls)

    async def _config(self) -> ActiveConfig:
        active = self._plans.revisions.active
        packed = await asyncio.to_thread(_redacted, active)
        return ActiveConfig(self._node, active.version, bool(active.manifest), packed)

    def _admin_urls(self) -> AdminUrls:
        return AdminUrls(self._node, configured_nodes(self._plans.config))


def _redacted(revision: Revision) -> str:
    """Return the packed texts without passwords, and without the paths of webhooks."""
    texts = revision.unpack()
    for name in texts:
        if name.endswith(".yaml"):
            for pattern in _SECRETS_IN_URLS:
                texts[name] = pattern.sub(rb"\1REDACTED", texts[name])
    return Revision.of(texts).packed
