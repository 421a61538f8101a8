"""Finds the hosts that an installation would miss, and that would keep their old secrets.

No single source knows all hosts. Git has no keys, a shared address hides the hosts behind it, and
a host that is down doesn't report. So the folders in hosts/ are compared with each of them.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from gslb.cli.answers import request_all
from gslb.cli.cluster import find_access
from gslb.cli.layout import echo
from gslb.control.rollout.models import RolloutOverview
from gslb.model import NodeId
from gslb.model.findings import ConfigFinding, accept_option, parse_names, unaccepted
from gslb.tools.init.host_folders import CONFIG, HOSTS, ClusterFolder
from gslb.tools.init.host_list import HOST_LIST


def skipped_hosts(
    folder: ClusterFolder, accept: Sequence[str], only: Collection[str] = ()
) -> str | None:
    """Return an error message if the cluster, or these edges and regions, have unknown hosts.

    Call this before the installation, after which the edges may no longer hear such a host.
    """
    accepted = parse_names(",".join(accept))
    findings = unaccepted(
        (
            ConfigFinding.of("skipped", node, text=f"{node}: {reason}")
            for node, reason in (*_missing_in_files(folder), *_surplus_nodes(folder))
            if node in only or not only
        ),
        accepted,
    )
    if not findings:
        return None
    reasons = "".join(f"\n  {finding.text}" for finding in findings)
    return (
        f"some hosts were skipped, and keep their old secrets:{reasons}\n"
        "Restore their folders, add them with `gslb hosts add --host REGION ADDRESS`, or finish "
        "removing them. If they get their secrets in another way, repeat the command with "
        f"{accept_option(findings, accepted)}"
    )


def _missing_in_files(folder: ClusterFolder) -> Iterator[tuple[str, str]]:
    """Yield each edge or region of which the files name a further host, with the reason."""
    config = folder.config
    hosts = folder.hosts.values()
    for region, listed in folder.listed.items():
        for name in sorted(listed.keys() - folder.hosts.keys()):
            yield region, f"{HOST_LIST} lists {HOSTS}/{name}, which is missing"
    for node in (*config.edges, *config.balancers):
        if not any(node in host.nodes for host in hosts):
            yield node, f"no folder in {HOSTS}/ has its key"
    for region, balancer in config.balancers.items():
        count = sum(host.region == region for host in hosts)
        if balancer.nodes and 0 < count < balancer.nodes:
            yield region, f"its `nodes` is {balancer.nodes}, but {HOSTS}/ has the keys of {count}"
        published = set(config.regions[region].addresses)
        own = {one for host in hosts if host.region == region for one in host.region_addresses}
        is_shared = published.isdisjoint(own)
        if not is_shared and (unknown := ", ".join(sorted(published - own))):
            yield region, f"{unknown} is in its `addresses`, but {HOST_LIST} has no such host"


def _surplus_nodes(folder: ClusterFolder) -> Iterator[tuple[str, str]]:
    """Yield each edge or region that runs more nodes than it has hosts, with the reason."""
    running = sorted(_running_nodes(folder))
    hosts = Counter(node for host in folder.hosts.values() for node in host.nodes)
    for name in Counter(NodeId.parse(node).name for node in running) - hosts:
        nodes = ", ".join(node for node in running if NodeId.parse(node).name == name)
        yield name, f"the edges hear {nodes}, but {HOSTS}/ has the keys of {hosts[name] or 'none'}"


def _running_nodes(folder: ClusterFolder) -> set[str]:
    """Return the nodes that any edge hears. A silent one may have been replaced long ago."""
    access = find_access(folder.path / CONFIG)
    responses = request_all(access.urls if access else {}, "/rollout", RolloutOverview)
    errors = [one.message for one in responses.failures.values() if not one.is_not_running]
    if errors and not responses.received:
        echo(f"warning: no edge tells which nodes are running: {errors[0]}", err=True)
    return {node for view in responses.received.values() for node in (view.node, *view.others)}
