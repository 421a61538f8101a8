"""All settings. To add one, define it in one of these modules, and run all rows: the array changes with it."""

from tests.lab.combinations.draft import Draft
from tests.lab.combinations.setting import UNSET, Row, Setting
from tests.lab.combinations.settings import listeners, nodes, pools, routes, services, zones
from tests.lab.combinations.site import Site

# Promises are checked in this order. The last ones take servers down, and move clients.
SETTINGS = {
    value.name: value
    for module in (nodes, listeners, zones, routes, pools, services)
    for value in vars(module).values()
    if isinstance(value, Setting)
}
DEFAULTS = {name: setting.values[0] for name, setting in SETTINGS.items()}

# What `gslb check` refuses: any row in which each of these settings has one of these values.
CONFLICTS: list[dict[str, tuple[str, ...]]] = [
    {"pool_http2": ("yes",), "pool_proxy_protocol": ("v1", "v2")},
    {"server_sees_host": ("auto",), "pool_tls": ("sni",)},
    {"slow_start": ("yes",), "algorithm": pools.HASHING},
    {"sticky": ("cookie",), "hop": ("https-by-address",)},
    {"fence": ("yes",), "transfers": ("yes",)},
    {"frontdoor": ("redirect",), "hop": ("http",), "tls": listeners.tls.values[1:]},
]


def is_allowed(values: Row) -> bool:
    """Whether a row, or a part of one, has no conflict."""
    return not any(
        all(values.get(name) in refused for name, refused in conflict.items())
        for conflict in CONFLICTS
    )


def draft_of(site: Site, row: Row) -> Draft:
    draft = Draft(site)
    for name, setting in SETTINGS.items():
        if row[name] != UNSET:
            setting.configure(draft, row[name])
    return draft
