"""Adds edges, regions and hosts to a cluster's folder, and removes them: all files change, or none."""

import copy
import os
import shutil
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from gslb.admin.access_file import ACCESS_FILE, Access
from gslb.admin.operators import fingerprint
from gslb.config.compile.plan import compile_plan
from gslb.config.files import yaml_reader
from gslb.config.files.credentials import added_credentials, trust_findings
from gslb.config.files.documents import service_files
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.files.zone_names import absolute, nameservers
from gslb.config.schema.config import Config
from gslb.config.schema.routes import RouteSection
from gslb.control.plans.comparison.comparison import compare_plans
from gslb.errors import ConfigError, GslbError
from gslb.health.checks.http import HttpCheck
from gslb.model.findings import ConfigFinding
from gslb.model.types import host_name
from gslb.model.units import host_port
from gslb.steering.geo.locate import Locator
from gslb.tools.credentials import public_key_of
from gslb.tools.delegation.parent_records import delegation_records, parent_zone, zone_file
from gslb.tools.init import redis_files, yaml_files
from gslb.tools.init.common_settings import CommonSettings
from gslb.tools.init.folder import admin_url, below, needs_listing, new_host_files, write_files
from gslb.tools.init.host_folders import (
    ADMIN_CERTIFICATE,
    CONFIG,
    HOSTS,
    NODE_KEY,
    ClusterFolder,
    load_without_secrets,
)
from gslb.tools.init.host_list import HOST_LIST, host_list_text
from gslb.tools.init.layout import ClusterLayout, Host, NewRegion, Site, nameserver_of
from gslb.tools.init.yaml_edit import YamlText
from gslb.tools.yaml_values import flow


def current_layout(folder: ClusterFolder, common: CommonSettings) -> ClusterLayout:
    """Describe a cluster as far as needed to add to it. The servers of its regions are left out."""
    config = folder.config
    layout = ClusterLayout(folder.domain)
    for edge in config.edges:
        layout.edges[edge] = folder.edge_addresses(edge)
    for name, region in config.regions.items():
        site = Site(name, region.location)
        hosts = tuple(one.region_addresses for one in folder.hosts.values() if one.region == name)
        layout.regions[name] = NewRegion(site, region.addresses or region.targets, hosts=hosts)

    pools = [pool for balancer in config.balancers.values() for pool in balancer.pools.values()]
    checks = [pool.health.check for pool in pools if pool.health]
    checks += [region.check for region in config.regions.values() if region.check]
    layout.health_path = next((one.path for one in checks if isinstance(one, HttpCheck)), "/")
    name = common.pool  # another one may be that of a sign-on service
    alike = [one.pools[name] for one in config.balancers.values() if name in one.pools] or pools
    limits = {server.max_connections for pool in alike for server in pool.servers}
    if len(limits) == 1:
        layout.max_connections = limits.pop() or None
    return layout


def expected_findings(before: Config, after: Config) -> list[ConfigFinding]:
    """Return the findings that `gslb apply` may have about added or removed nodes."""
    old, new = (compile_plan(one) for one in (before, after))
    comparison = compare_plans(old, Locator(None, old.services), new, Locator(None, new.services))
    # Only the edges know how many clients move.
    findings = list(replace(comparison, moves={}).large_changes(0.0))
    findings += trust_findings(added_credentials(before, after))
    return findings + [
        ConfigFinding.of("clients-move", name, text="")
        for name, service in after.services.items()
        if service.regions != before.services[name].regions
    ]


def delegation_steps(verb: str, larger: Config, smaller: Config) -> Iterator[str]:
    """Yield a step for each zone that has more name servers in one configuration."""
    for origin, zone in larger.zones.items():
        common = nameservers(smaller.zones[origin], origin)
        extra = {
            name: glue for name, glue in nameservers(zone, origin).items() if name not in common
        }
        if extra:
            where = f"In {parent_zone(origin)}" if parent_zone(origin) else "At your registrar"
            records = zone_file(delegation_records(origin, extra, int(zone.ttl)))
            yield f"{where}, {verb} these records:\n{records}"


def _fit_new_region(routes: Iterable[RouteSection], common: CommonSettings) -> bool:
    """Return whether these routes need nothing that a new region lacks."""
    limits, pools = common.limits, common.pools
    return not any(
        not limits.issuperset(route.limits)
        or route.match.listener
        or route.requires_certificate
        or any(pool not in pools for _, pool in route.pools_named())
        for route in routes
    )


def _append_once(text: YamlText, path: list[str], name: str, entry: str) -> None:
    if name not in text.names(*path):  # with an alias, several paths lead to one list
        text.append(path, entry)


class ClusterChange:
    """Collects changes of a cluster's folder until `commit`. Raises `GslbError` and `OSError`.

    Attributes:
        removed: The paths in the folder that are to be deleted.
        waiting_services: For each new region, the services whose routes it can't serve yet.
        common: What a new region gets from the others.
    """

    def __init__(self, folder: ClusterFolder) -> None:
        self._folder = folder
        self._texts = dict(folder.texts.contents)
        self._main = YamlText(f"{CONFIG}/{MAIN_FILE}", self._texts[MAIN_FILE].decode())
        self._access = Access.read(folder.path / ACCESS_FILE)
        self._admin_urls = dict(self._access.nodes)
        self._keys = dict(folder.config.node_keys)
        self._listed = copy.deepcopy(folder.listed)
        self._added: dict[str, str] = {}  # by path in the folder
        self._edited: dict[str, str] = {}  # likewise
        self.removed: list[str] = []
        self.waiting_services: dict[str, list[str]] = {}
        self.common = CommonSettings.of(folder.texts)
        own_routes = (one.routes for one in folder.config.as_written().balancers.values())
        if not _fit_new_region(next(own_routes, ()), self.common):
            self.common.leave_out_routes()

    # Adding

    def add(self, layout: ClusterLayout) -> list[Host]:
        """Add what `layout` has beyond the `current_layout`. Return the hosts with their new nodes."""
        config = self._folder.config
        for name, addresses in layout.edges.items():
            if name not in config.edges:
                self._add_edge(name, addresses)
        for name, region in layout.regions.items():
            if name not in config.regions:
                self._add_region(layout, region)

        added = []
        known = {host.region_addresses for host in self._folder.hosts.values()}
        for host in layout.hosts:
            name = self._folder_of(host)
            if needs_listing(layout, host):
                self._listed.setdefault(host.region, {})[name] = host.region_addresses
            new = replace(
                host,
                edge="" if host.edge in config.edges else host.edge,
                region="" if host.region_addresses in known else host.region,
            )
            if new.nodes:
                self._add_host(name, new)
                added.append(new)
            if new.region in config.regions:
                self.set_node_count(new.region)
        return added

    def _folder_of(self, host: Host) -> str:
        """Return the name of a host's folder. A second node on a host shares the keys in it."""
        for name, other in self._folder.hosts.items():
            if set(other.addresses) & {*host.addresses, *host.region_addresses}:
                return name
        return host.new_folder

    def _add_edge(self, name: str, addresses: tuple[str, ...]) -> None:
        config = self._folder.config
        common = config.edge
        entry = yaml_files.edge_entry(name, addresses, common.admin.listen, common.dns.listen)
        self._main.append(["edges"], entry)
        self._main.append(["state", "redis"], flow(redis_files.url(addresses)))

        # Each zone gets it in the way in which it lists the first edge: by address, or by name.
        for zone, listed in self._nameserver_entries(next(iter(config.edges))).items():
            entry = f"{nameserver_of(name)}: {flow(addresses)}"
            if not config.zones[host_name(zone)].nameservers[listed.lower()]:
                entry = f"{nameserver_of(name)}.{self._folder.domain}.: []"
            _append_once(self._main, ["zones", zone, "nameservers"], entry.partition(":")[0], entry)

    def _add_region(self, layout: ClusterLayout, region: NewRegion) -> None:
        config = self._folder.config
        name = region.site.name
        sections = [service.http for service in config.services.values() if service.http]
        has_logins = any(route.access.auth for http in sections for route in http.routes_for(""))
        common = self.common
        has_routes = bool(common.copied.get("routes"))
        joined, waiting = [], []
        for written, text in self._services():
            service = config.services[written.lower().removesuffix(".")]
            # A service that leaves out a region does so on purpose.
            if not config.regions.keys() <= set(service.regions):
                continue
            # Without `http`, it would get a route for all hosts, which leads around the logins.
            fits = (
                _fit_new_region(service.http.routes_for(""), common)
                if service.http
                else has_routes or not has_logins
            )
            if region.servers and not fits:
                waiting.append(written)
            else:
                joined.append(service)
                _append_once(text, ["services", written, "regions"], name, flow(name))

        text = YamlText(f"{CONFIG}/{name}.yaml", yaml_files.region_file(layout, region, common))
        if waiting:
            self.waiting_services[name] = waiting
        if waiting and not joined and not has_routes:
            # Its pool would otherwise get all requests, without the logins of those services.
            text.append(["balancer"], "routes: [{match: {}, respond: {status: 404}}]")
        elif (
            region.servers
            and not has_routes
            and len({service.http is None for service in joined}) > 1
        ):
            # A pool that a service names has no implicit route for the others.
            text.append(["balancer"], f"routes: [{{match: {{}}, pool: {flow(common.pool)}}}]")
        self._texts[f"{name}.yaml"] = text.text.encode()
        self._added[f"{CONFIG}/{name}.yaml"] = text.text

    def _services(self) -> Iterator[tuple[str, YamlText]]:
        """Yield each service's name as it is written, and its file. Changes of that are kept."""
        for name, file in service_files(self._texts).items():
            if file == MAIN_FILE:
                yield name, self._main
                continue
            text = YamlText(f"{CONFIG}/{file}", self._texts[file].decode())
            before = text.text
            yield name, text
            if text.text != before:
                self._replace_text(file, text)

    def _add_host(self, name: str, host: Host) -> None:
        folder = self._folder
        files = new_host_files(host, (folder.path / redis_files.AUTHORITY_KEY_FILE).read_text())
        existing = {}
        own = f"{HOSTS}/{name}"
        if name in folder.hosts:
            paths = (folder.path / own / file for file in files)
            existing = {path.name: path.read_text("utf-8") for path in paths if path.exists()}
        self._added |= below(own, {file: files[file] for file in files if file not in existing})

        files |= existing
        for node in host.nodes:
            key = public_key_of(files[NODE_KEY].strip())
            self._set_keys(node, [*self._keys.get(node, ()), key])
        if host.edge:
            self._admin_urls |= admin_url(host, files[ADMIN_CERTIFICATE])

    def _set_keys(self, node: str, keys: Sequence[str]) -> None:
        self._keys[node] = tuple(keys)
        self._main.put(["node_keys"], node, yaml_files.keys_value(keys))

    # Removing

    def remove(self, node: str) -> None:
        """Remove an edge or a region, and its hosts unless they run another node."""
        if node in self._folder.config.edges:
            self._remove_edge(node)
        else:
            self._remove_region(node)
        self._main.remove(["node_keys"], node.__eq__)
        for name, host in self._folder.hosts.items():
            if host.nodes == (node,):
                self.removed.append(f"{HOSTS}/{name}")
            elif host.edge == node:
                self.removed += [f"{HOSTS}/{name}/{file}" for file in redis_files.SERVER_FILES]

    def remove_host(self, name: str) -> None:
        """Remove one of several hosts from its region. An edge on it stays."""
        host = self._folder.hosts[name]
        key = self._folder.public_keys[name]
        self._set_keys(host.region, [one for one in self._keys[host.region] if one != key])
        del self._listed[host.region][name]
        self.unpublish(host.region, host.region_addresses)
        self.set_node_count(host.region)
        if not host.edge:
            self.removed.append(f"{HOSTS}/{name}")

    def unpublish(self, region: str, addresses: Collection[str]) -> None:
        """Take these addresses out of the DNS answers for a region, if they are in them."""
        for file in self._files_of(region):
            text = YamlText(f"{CONFIG}/{file}", self._texts[file].decode())
            for written in text.names("addresses"):
                if str(ip_address(written)) in addresses:
                    text.remove(["addresses"], written.__eq__)
                    self._replace_text(file, text)

    def set_node_count(self, region: str) -> None:
        """Set the `nodes` of a region to the number of its listed hosts."""
        for file in self._files_of(region):
            text = YamlText(f"{CONFIG}/{file}", self._texts[file].decode())
            text.put(["balancer"], "nodes", str(len(self._listed[region])))
            self._replace_text(file, text)

    def _replace_text(self, file: str, text: YamlText) -> None:
        self._texts[file] = text.text.encode()
        self._edited[f"{CONFIG}/{file}"] = text.text

    def _files_of(self, region: str) -> list[str]:
        return [
            file
            for file, data in self._texts.items()
            if file.endswith(".yaml") and yaml_reader.read(file, data).tree.get("region") == region
        ]

    def _remove_edge(self, name: str) -> None:
        if len(self._folder.config.edges) == 1:
            raise GslbError(f"{name} is the only edge: add another one first")
        addresses = self._folder.edge_addresses(name)
        self._main.remove(["edges"], name.__eq__)
        redis = tuple(f"rediss://{host_port(one, redis_files.PORT)}/" for one in addresses)
        self._main.remove(["state", "redis"], lambda url: url.startswith(redis))
        for zone, listed in self._nameserver_entries(name).items():
            self._main.remove(["zones", zone, "nameservers"], listed.__eq__)
        self._forget_admin_urls(addresses)

    def _forget_admin_urls(self, addresses: tuple[str, ...]) -> None:
        for url in list(self._admin_urls):
            if urlsplit(url).hostname in addresses:
                del self._admin_urls[url]

    def _remove_region(self, name: str) -> None:
        for file in self._files_of(name):
            del self._texts[file]
            self.removed.append(f"{CONFIG}/{file}")
        self._listed.pop(name, None)
        others = [one for region, one in self._folder.config.balancers.items() if region != name]
        for pool in self._main.names("balancer", "pools") if others else ():
            if not any(pool in balancer.pools for balancer in others):
                self._main.remove(["balancer", "pools"], pool.__eq__)
        # Policies that name it need a decision, so the check reports them.
        for service, text in self._services():
            for key in ("regions", "urls", "addresses"):
                text.remove(["services", service, key], name.__eq__)

    def _nameserver_entries(self, edge: str) -> dict[str, str]:
        """Return an edge's key in `nameservers` by zone, both as they are written."""
        folder = self._folder
        own_name = f"{nameserver_of(edge)}.{folder.domain}"
        addresses = set(folder.edge_addresses(edge))
        entries = {}
        for zone in self._main.names("zones"):
            origin = host_name(zone)
            glue = nameservers(folder.config.zones[origin], origin)
            for key in self._main.names("zones", zone, "nameservers"):
                name = absolute(key.lower(), origin)
                if name == own_name or addresses.intersection(glue[name]):
                    entries[zone] = key
        return entries

    # Revoking

    def revoke_host(self, name: str) -> None:
        """Leave the nodes of a host without a key. No command reaches the host any more."""
        folder = self._folder
        host = folder.hosts[name]
        # A listed key that no folder has may be an earlier one of this host.
        others = {key for other, key in folder.public_keys.items() if other != name}
        for node in host.nodes:
            self._set_keys(node, [key for key in self._keys[node] if key in others])
        self._listed.get(host.region, {}).pop(name, None)
        self._forget_admin_urls(host.addresses)
        self.removed.append(f"{HOSTS}/{name}")
        if not self._admin_urls:
            raise GslbError("no other edge would be left: set up a new cluster with `gslb init`")

    def replace_token(
        self, tokens: Collection[str], new: str, *, revokes_others: bool
    ) -> list[str]:
        """Give the holder of one of these tokens a new one. Return the others who lose theirs."""
        config = self._folder.config
        operators = config.admin.operators
        hashes = {fingerprint(token) for token in tokens}
        own = next((name for name in operators if operators[name].token in hashes), "")
        others = [name for name in operators if revokes_others and name != own]
        entry = f"{{token: {flow(fingerprint(new))}, scope: operate}}"
        self._main.put(["admin", "operators"], own or "recovery", entry)
        for name in others:
            self._main.remove(["admin", "operators"], name.__eq__)
        return others

    # Writing

    def check(self) -> Config:
        """Check the new configuration, and return it."""
        directory = self._folder.path
        for name in self._added:
            if os.path.lexists(directory / name):
                raise GslbError(
                    f"nothing was changed: {name} exists already. Rename it or its folder"
                )
        texts = ConfigTexts(directory / CONFIG, self._texts | {MAIN_FILE: self._main.text.encode()})
        try:
            return load_without_secrets(texts)
        except ConfigError as error:
            raise GslbError(
                f"nothing was changed, since the result would be invalid:\n{error}"
            ) from None

    def commit(self, others: Mapping[str, str] | None = None) -> None:
        """Change the files, after `check`, together with these other ones."""
        changed = {
            ACCESS_FILE: replace(self._access, nodes=self._admin_urls).text,
            f"{CONFIG}/{MAIN_FILE}": self._main.text,
            **self._edited,
            **(others or {}),
        }
        if self._listed != self._folder.listed:
            changed[HOST_LIST] = host_list_text(self._listed)
        replace_files(self._folder.path, self._added | changed, self.removed)


def replace_files(directory: Path, files: Mapping[str, str], removed: list[str]) -> None:
    """Write and remove files. After an error or an interruption, all are as they were."""
    with (
        tempfile.TemporaryDirectory(prefix=".gslb-", dir=directory) as staging,
        ExitStack() as undo,
    ):
        write_files(Path(staging), files)
        for number, name in enumerate([*files, *removed]):
            # A link to a changed file stays a link.
            path = (directory / name).resolve() if name in files else directory / name
            if path.exists():
                backup = Path(staging, str(number))
                shutil.move(path, backup)
                undo.callback(shutil.move, backup, path)
            if name in files:
                if not path.parent.exists():
                    path.parent.mkdir(0o700)
                    undo.callback(path.parent.rmdir)
                undo.callback(path.unlink, missing_ok=True)
                shutil.move(Path(staging, name), path)
        undo.pop_all()
