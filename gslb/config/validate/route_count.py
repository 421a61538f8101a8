"""Limits the routes of all services together, before any of them is validated.

Each service gets its own copy of a route, with its own hosts and settings, even if the file shares it
by an alias. So a file of 60 KB could need gigabytes.
"""

from gslb.config.files.yaml_reader import Document
from gslb.config.yaml_tree import YamlMapping, YamlSequence

SERVICE_ROUTES_MAX = 50_000  # `gslb check` needs about 400 MiB for these


def check_route_count(main: Document) -> None:
    """Report the first service that exceeds the limit, and mark the file as oversized."""
    count = 0
    services = _value(main.tree, "services")
    for name, service in services.items() if isinstance(services, YamlMapping) else ():
        routes = _value(_value(service, "http"), "routes")
        count += len(routes) if isinstance(routes, YamlSequence) else 0
        if count > SERVICE_ROUTES_MAX:
            main.is_oversized = True
            main.tolerate(
                ("services", name),
                f"with this service, the services have more than {SERVICE_ROUTES_MAX:,} routes, "
                "and a YAML alias counts with all its routes",
                "list names with the same routes in the `aliases` of one service, or write the "
                "routes once in each region's file",
            )
            return


def _value(mapping: object, key: str) -> object:
    """Return a value of the file, which may not have the right type yet."""
    return mapping.get(key) if isinstance(mapping, YamlMapping) else None
