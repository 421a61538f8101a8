"""Merges `balancer` of gslb.yaml into the regions, before their files are validated.

So the schema, the checks and the Plan know only complete regions, and a node has the same Plan and
the same fingerprints wherever a value is written. Each value from gslb.yaml keeps its file and its
line, as a `ForeignLine`.
"""

from collections.abc import Mapping
from typing import Any

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.short_forms import expand
from gslb.config.yaml_tree import ForeignLine, YamlMapping, YamlSequence, copied_from
from gslb.model import NetworkSet
from gslb.model.types import network

ACCESS_KEYS = "allow", "deny"


class _NetworksOfBoth(YamlSequence):
    """An `allow` or a `deny` that both gslb.yaml and the region's file have."""

    __slots__ = ()


def has_own_nodes(region: Mapping[str, Any]) -> bool:
    """Return whether gslb's balancer serves the region in this file, which may be invalid."""
    return region.get("balancer") is not None or ("addresses" in region and "targets" not in region)


def has_servers(pool: object) -> bool:
    """Return whether a pool in gslb.yaml is complete, so that every region has it."""
    return isinstance(pool, Mapping) and ("servers" in pool or "discover" in pool)


def has_shared_allow(region: Document) -> bool:
    """Return whether a completed region has got an `allow` from gslb.yaml."""
    value = region.at("balancer", "allow")
    is_foreign = isinstance(region.line("balancer", "allow"), ForeignLine)
    return isinstance(value, _NetworksOfBoth) or (isinstance(value, list) and is_foreign)


def add_shared_balancer(main: Document, region: Document) -> None:
    """Complete the `balancer` of a region. The short forms in its file must be written out."""
    shared = main.tree.get("balancer")
    if not isinstance(shared, YamlMapping) or not has_own_nodes(region.tree):
        return
    own = region.tree.get("balancer")
    if own is None:
        own = YamlMapping(region.line("balancer"))
        region.tree.put("balancer", own, own.line)
    if not isinstance(own, YamlMapping):
        return

    shared = copied_from(main.file, expand(shared, BalancerSection))
    if "routes" in shared:  # `load` reports them
        shared.remove_at("routes")
    region.empty_keys |= main.empty_keys
    _leave_out_other_pools(shared, own)
    for key in ACCESS_KEYS:
        if key in shared and key in own:
            _add_up(region, shared, own, key)
    _merge(region, shared, own, ())


def _leave_out_other_pools(shared: YamlMapping, own: YamlMapping) -> None:
    """A region has only the pools that it names, and those whose servers are shared, too."""
    pools, own_pools = shared.get("pools"), own.get("pools")
    if not isinstance(pools, YamlMapping):
        return
    for name, pool in list(pools.items()):
        if not has_servers(pool) and not (isinstance(own_pools, Mapping) and name in own_pools):
            pools.remove_at(name)
    if not pools:
        shared.remove_at("pools")


def _add_up(region: Document, shared: YamlMapping, own: YamlMapping, key: str) -> None:
    """Replace a region's `allow` or `deny` with the list for a client that must pass both."""
    try:
        own_networks = _networks(own[key])
    except ValueError:
        return  # the schema reports it
    try:
        shared_networks = _networks(shared[key])
    except ValueError:
        own.remove_at(key)  # likewise
        return

    both = own_networks & shared_networks if key == "allow" else own_networks | shared_networks
    if not both.bounds:
        region.add_at(
            ("balancer", key),
            f"a client must also pass `allow` on line {shared.lines[key]}, and no address is in both",
            "add these networks to that list, or write `allow` only in the regions' files",
        )
        return
    own[key] = _NetworksOfBoth()
    own[key] += map(str, both.networks())
    own[key].lines = [own.lines[key]] * len(own[key])


def _networks(value: object) -> NetworkSet:
    if not value or not isinstance(value, list) or not all(isinstance(one, str) for one in value):
        raise ValueError("this is not a list of networks")
    return NetworkSet.of(map(network, value))


def _merge(region: Document, shared: YamlMapping, own: YamlMapping, path: tuple[str, ...]) -> None:
    """Add to a mapping of the region what it lacks. ``path`` leads to it from `balancer`."""
    is_header = path[:-1] == ("response_headers",)
    spellings = {key.lower(): key for key in own} if is_header else {}
    for shared_key, value in shared.items():
        key = spellings.get(shared_key.lower(), shared_key)
        # A forgotten value must not switch a shared setting off. An explicit `null` does.
        if key not in own or region.has_no_value(own, key):
            own.put(key, value, shared.lines[shared_key])
        elif path[:-1] == ("pools",) and key == "limits":
            own[key] = _limits_of_both(value, own[key])
        elif isinstance(value, YamlMapping) and isinstance(own[key], YamlMapping):
            kinds = _kind((*path, key), value), _kind((*path, key), own[key])
            if not all(kinds) or kinds[0] == kinds[1]:
                _merge(region, value, own[key], (*path, key))
            elif path == ("limits",):  # without `apply: all`, it would silently limit nothing
                for name in value.keys() - {"apply", "exempt"}:
                    value.remove_at(name)
                _merge(region, value, own[key], (*path, key))


def _limits_of_both(shared: object, own: object) -> object:
    """Return the shared limits of a pool, and then those of the region. Only `[]` leaves them out."""
    if not (isinstance(shared, YamlSequence) and isinstance(own, YamlSequence) and own):
        return own
    names = {name for name in shared if isinstance(name, str)}  # the schema reports other values
    for name, line in zip(own, own.lines, strict=True):
        if not (isinstance(name, str) and name in names):
            shared.append(name)  # this is the region's own copy
            shared.lines.append(line)
    return shared


def _kind(path: tuple[str, ...], mapping: YamlMapping) -> object:
    """Return which of several exclusive kinds a mapping is, if it says so.

    The options of one kind would be errors in another, so a region's other kind replaces them all.
    """
    match path:
        case ("pools", _, "algorithm"):
            return mapping.keys()
        case ("pools", _, "health"):
            return mapping.get("type")
        case ("pools", _, "discover"):
            return mapping.keys() & {"name", "kubernetes"}
        case ("pools", _, "scaling", "driver"):
            return mapping.keys() & {"webhook", "exec"}
        case ("limits", _):
            return mapping.keys() & {"rate", "concurrency"}
        case ("limits_redis",) | ("pools", _, _, _, *_):  # the source of a secret
            return mapping.keys() if mapping.keys() in ({"file"}, {"env"}) else None
    return None
