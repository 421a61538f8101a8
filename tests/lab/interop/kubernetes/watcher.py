"""The watcher at real Kubernetes API servers (`make -C tests/lab kubernetes`). It prints the times that it measures.

The tests share one installation, and run in the order of this file: the largest come last.
"""

import contextlib
import itertools
import os
import re
import signal
import socket
import time
from pathlib import Path

import pytest

from gslb.errors import KubernetesError
from gslb.kubernetes.client import KubernetesClient
from gslb.kubernetes.objects import INGRESSES, SOLVER_LABEL
from gslb.kubernetes.reflector import RELIST_S
from tests.lab.interop.kubernetes.control_plane import TOKEN, etcd_key
from tests.lab.interop.kubernetes.installation import (
    BALANCER,
    EDGES,
    EU,
    US,
    VMS,
    ZONE,
    admin,
    always,
    fetch,
    moves,
    query,
    regions_of,
)
from tests.support.clusters.sandbox import seconds_until, until
from tests.support.config.kubernetes_objects import (
    GATEWAY_GROUP,
    UNREADABLE_FIELDS,
    endpoint,
    endpoint_slice,
    gateway,
    host,
    ingress,
    listener,
    manifest,
    route,
    service,
)
from tests.support.dns.signed_zones import texts, validate

pytestmark = [
    pytest.mark.needs("containers", "ip", "helm"),
    pytest.mark.timeout(1800),
]
MEMORY_MAX_MB = 150
IDLE_S = 20


def readiness(site, name):
    """Which backends are ready in each region that claims the name."""
    names = admin(f"/claims?search={host(name)}", site.edge)["names"]
    return {item["region"]: item["readiness"] for each in names for item in each["regions"]}


def test_a_name_of_one_cluster_is_answered_and_signed_by_all_edges(site):
    assert regions_of("new") == {EU}  # by the wildcard
    new = ingress("new", "web", status={"loadBalancer": {"ingress": [{"ip": "10.0.0.7"}]}})
    site.clusters[US].apply(new)
    moves("new", US, "a new name")
    validate(query("new"), query(ZONE, "DNSKEY").answer[0], time.time())
    site.clusters[US].delete(new)
    moves("new", EU, "a deleted name")


def test_a_dead_ingress_controller_is_noticed_although_the_pods_are_ready(site):
    site.entries[EU].close()
    moves("shop", US, "a dead ingress controller")
    assert readiness(site, "shop")[EU] == "all"
    site.start_entry(EU)


def test_clients_follow_ready_pods_and_then_go_to_the_virtual_machines(site):
    site.shops[EU].set_ready(is_ready=False)
    moves("shop", US, "unready pods")
    assert regions_of("other") == {EU}
    site.shops[US].set_ready(is_ready=False)
    moves("shop", VMS, "unready pods in both clusters")
    until(lambda: not pool_servers(site), 20, "the pool is empty")
    for shop in site.shops.values():
        shop.set_ready(is_ready=True)
    moves("shop", EU, "ready pods")


def test_every_kind_of_object_claims_names_also_if_the_gateway_api_comes_later(site):
    cluster = site.clusters[EU]
    for kind in ("Gateway", "HTTPRoute", "GRPCRoute"):
        cluster.install_kind(GATEWAY_GROUP, kind)
    balanced = {"type": "LoadBalancer", "selector": {"app": "web"}}
    nameless = route("nameless", {"name": "web"})
    del nameless["spec"]["hostnames"]
    cluster.apply(
        gateway(listener("any", ""), listener("named", host("listener"))),
        nameless,
        route("rejected", {"name": "web"}, accepted="False"),
        route("unresolved", {"name": "web"}, resolved="False"),
        route("canary", {"name": "web"}, {"name": "missing", "weight": 0}),
        route("grpc", {"name": "web"}, kind="GRPCRoute"),
        ingress("solver", "missing", hostname="shop", labels={SOLVER_LABEL: "true"}),
        ingress("partial", "web", "missing"),
        service("legacy", {"type": "ExternalName", "externalName": "example.net"}),
        ingress("external", "legacy"),
        service("mqtt", balanced, annotations={"gslb/hostnames": host("mqtt")}),
    )
    wanted = dict.fromkeys(("canary", "grpc", "shop", "external", "mqtt", "listener"), "all")
    wanted |= {"partial": "some", "rejected": None, "unresolved": "none"}
    until(
        lambda: {name: readiness(site, name).get(EU) for name in wanted} == wanted, 30, "all claims"
    )
    assert regions_of("partial") == {EU}
    site.clusters[US].apply(ingress("partial", "web"))
    moves("partial", US)


def test_bad_claims_are_refused_and_affect_no_other_name(site):
    names = {"gslb/hostnames": f"no name,ü..x,{'a' * 5000},{host('valid')}"}
    site.clusters[US].apply(
        ingress("apex", "web", hostname=ZONE),
        ingress("stolen", "web", namespace="default"),
        service("invalid", {"type": "LoadBalancer"}, annotations=names),
    )
    until(lambda: site.claims(US)["refused_count"] == 5, 20, "five refusals")
    moves("valid", US)
    assert regions_of("stolen") == regions_of("shop") == {EU}


def test_an_object_that_python_cannot_parse_hides_no_other(site):
    """They stay, so the later tests also find them in their lists."""
    for name in ("encoding", "nesting"):
        fields = UNREADABLE_FIELDS[name]
        assert fields in site.clusters[US].create_with_fields(ingress(name, "web"), fields)
        moves(name, US)


def test_an_object_that_the_api_server_cannot_send_delays_no_other_namespace(site):
    cluster = site.clusters[EU]
    cluster.create_unwatchable_slice("default", "nested")
    site.shops[EU].set_ready(is_ready=False)
    moves("shop", US, "unready pods after an object that stalls the watch")
    for pod in site.pods(EU, "watcher"):
        until(lambda pod=pod: "namespaces/default/endpointslices at" in pod.log(), 20, "a warning")
    site.shops[EU].set_ready(is_ready=True)
    moves("shop", EU)


def test_a_flood_of_requests_neither_fills_a_watcher_nor_fails_its_probe(site):
    watcher = site.pods(US, "watcher")[0]
    before_mb = peak_memory_mb(watcher)
    head = b"GET /readyz HTTP/1.1\r\n" + b"".join(b"A%d: %08000d\r\n" % (n, 0) for n in range(120))
    with contextlib.ExitStack() as stack:
        for _ in range(300):
            connection = stack.enter_context(socket.create_connection((watcher.address, 9470), 10))
            with contextlib.suppress(ConnectionError):
                connection.sendall(head)
        assert fetch(f"http://{watcher.address}:9470/readyz")
    assert peak_memory_mb(watcher) < before_mb + 200


def pool_servers(site):
    return {server["host"]: server for server in admin("/servers", site.balancer)["servers"]}


def test_a_rolling_deploy_fails_no_request_even_without_retries(site):
    shop = site.shops[US]
    old = {pod.address for pod in shop.pods()}
    assert len(pool_servers(site)) == 2
    site.clusters[US].apply(ingress("rolling", "web"))
    site.clusters[EU].apply(ingress("rolling", "web", "missing"))
    moves("rolling", US)
    responders = []

    def is_served():
        responders.append(fetch(f"http://{BALANCER}/", Host=host("rolling")))
        return regions_of("rolling") == {US}

    drained = set()

    def is_replaced():
        servers = pool_servers(site)
        drained.update(address for address in servers if servers[address]["state"] == "draining")
        return old.isdisjoint(servers) and len(shop.pods()) == 2

    with always(is_served) as load, always(is_served), always(is_served):
        shop.deploy("v2")
        until(is_replaced, 120, "the old pods have ended")
        load.wait_for(100)
    assert drained == old
    assert (
        set(responders[-20:]) == {pod.address for pod in shop.pods()} == pool_servers(site).keys()
    )
    print(f"\na rolling deploy: {len(responders)} requests, none failed")


def test_a_changed_config_map_is_applied(site):
    record = {"name": "note", "type": "TXT", "data": "changed"}
    site.file("gslb.yaml").update(f"zones/{ZONE}", records=[record])
    site.file("us-east.yaml").set("balancer/pools/web/discover/kubernetes", "shop/web:http")
    site.upload_files()
    until(lambda: all(query("note", "TXT", edge).answer for edge in EDGES), 30, "the record")
    assert texts(query("note", "TXT").answer, "TXT") == ['"changed"']
    until(lambda: discovery(site)["name"] == "shop/web:http", 30, "the region node has reloaded")


def discovery(site):
    return admin("/status", site.balancer)["discovery"]["web"]


def test_a_changed_key_is_applied(site):
    site.secrets["cluster.key"] = "d" * 64
    site.upload_files()
    site.kubectl(US, "delete", "pod", "us-east-edge-0")  # the next one has only the new key
    site.wait_until_well()
    site.clusters[US].apply(ingress("rekeyed", "web"))
    moves("rekeyed", US)


def test_one_watcher_is_enough(site):
    def has_restarted(number):
        pod = site.pods(US, "watcher")[number]
        return (
            pod.is_ready and pod.container["lastState"].get("terminated", {}).get("exitCode") == 0
        )

    for number, watcher in enumerate(site.pods(US, "watcher")):
        watcher.kill(signal.SIGSTOP)  # the kubelet would restart one that has ended
        site.clusters[US].apply(ingress(f"alone-{number}", "web"))
        moves(f"alone-{number}", US)
        watcher.kill(signal.SIGTERM)
        watcher.kill(signal.SIGCONT)
        until(lambda number=number: has_restarted(number), 60, "it ends with 0, and is restarted")


def test_nothing_changes_without_rights_or_with_a_revoked_token(site):
    cluster = site.clusters[US]
    cluster.apply(ingress("kept", "web"))
    moves("kept", US)
    with always(lambda: regions_of("kept") == {US}):
        without_slices = '--patch=[{"op": "remove", "path": "/rules/1"}]'
        role = "clusterrole/gslb:gslb:us-east-watcher"
        cluster.run("kubectl", "patch", role, "--type=json", without_slices)
        site.watchers_report(US, "endpointslices: status 403")
        until(lambda: not any(pod.is_ready for pod in site.pods(US, "watcher")), 60, "their probes")
        cluster.apply(ingress("later", "web"))
        cluster.run("kubectl", "delete", role, "serviceaccount/us-east-watcher")
        site.watchers_report(US, "status 401")
        assert regions_of("later") == {EU}

        site.install(US)
        # The kubelet renews a token only when it is about to expire.
        cluster.run("kubectl", "rollout", "restart", "deployment/us-east-watcher")
        moves("later", US, "new rights and a new token")


def test_an_api_server_freezes_and_returns_with_a_compacted_history(site):
    cluster = site.clusters[US]
    deleted = ingress("deleted", "web")
    cluster.apply(ingress("stays", "web"), deleted)
    moves("deleted", US)
    servers = discovery(site)["servers"]
    watcher = site.pods(US, "watcher")[0]
    with always(lambda: regions_of("stays") == {US}):
        cluster.processes["api"].send_signal(signal.SIGSTOP)
        print(f"\na frozen API server is reported: {site.watchers_report(US, 'respond'):.1f} s")
        until(lambda: discovery(site)["problem"], 30, "the region node notices it")
        assert discovery(site)["servers"] == servers
        watcher.kill()

        cluster.store([ingress("added", "web")])
        revision = cluster.etcd("deleterange", key=etcd_key(deleted))["header"]["revision"]
        cluster.etcd("compaction", revision=revision)
        cluster.kill("api")
        cluster.start_api_server()
        moves("added", US, "the API server is back")
        moves("deleted", EU)


async def test_an_expired_watch_is_an_error(site, tmp_path, monkeypatch):
    cluster = site.clusters[US]
    (tmp_path / "token").write_text(TOKEN)
    (tmp_path / "ca.crt").write_text(cluster.authority.file.read_text())
    monkeypatch.setenv("GSLB_SERVICE_ACCOUNT", str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", cluster.address)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "6443")
    cluster.kill("api")
    cluster.start_api_server()  # it knows no events from before its start
    client = KubernetesClient()
    with pytest.raises(KubernetesError, match="status 410"):
        await client.watch(INGRESSES.path(""), {}, "2", print)
    await client.close()


def peak_memory_mb(pod):
    status = Path(f"/proc/{pod.pid}/status").read_text()
    return round(int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024 / 1e6)


def cpu_s(pod):
    fields = Path(f"/proc/{pod.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(site, title, objects):
    """Measures a watcher of eu-west, also while it holds the old and the new list of everything."""
    cluster = site.clusters[EU]
    watcher = site.pods(EU, "watcher")[0]
    cluster.apply(ingress("measured", "measured"))
    site.clusters[US].apply(ingress("measured", "web"))
    for new in (objects, []):
        cluster.kill("api")
        site.watchers_report(EU, ".")
        cluster.store(new)
        cluster.start_api_server()
        print(f"\n{title}: listed after {site.watchers_report(EU, '^$'):.1f} s")
    moves("measured", US)
    for region in (EU, US) * 3:
        cluster.apply(endpoint_slice("measured", endpoint("10.9.0.1", serving=region == EU)))
        moves("measured", region, f"{title}: a change of readiness")
    before_s = cpu_s(watcher)
    time.sleep(IDLE_S)  # the period of the measurement
    load = (cpu_s(watcher) - before_s) / IDLE_S
    print(f"{title}: at most {peak_memory_mb(watcher)} MB, {load:.2%} of a core when idle")
    return peak_memory_mb(watcher), load


def test_size_5000_names_and_50000_endpoints(site):
    before = site.claims(EU)["names"]
    objects = []
    for number in range(5000):
        name = f"application-{number}"
        pods = [endpoint(f"10.{pod}.{number // 250}.{number % 250}") for pod in range(10)]
        headless = {"clusterIP": "None", "clusterIPs": ["None"]}
        for item in (ingress(name, name), service(name, headless), endpoint_slice(name, *pods)):
            item["metadata"]["namespace"] = f"team-{number % 2}"
            objects.append(item)
    memory_mb, load = measure(site, "5,000 names", objects)
    assert site.claims(EU)["names"] == before + 5001  # with "measured"
    assert readiness(site, "application-4999") == {EU: "all"}
    assert memory_mb < MEMORY_MAX_MB
    assert load < 0.02


def test_size_100000_ingresses_of_one_namespace_affect_no_other_name(site):
    cluster = site.clusters[EU]
    cluster.apply(manifest("v1", "Namespace", "team-x", ""))
    objects = [ingress(f"flood-{number}", "web", namespace="team-x") for number in range(100_000)]
    objects.append(ingress("older", "web", namespace="team-x", created="2025-01-01T00:00:00Z"))
    memory_mb, _ = measure(site, "100,000 more Ingresses", objects)
    assert readiness(site, "older") and readiness(site, "shop")[EU] == "all"
    assert site.claims(EU)["full_namespaces"] == ["team-x"]
    assert "team-x has reached the limit" in site.pods(EU, "watcher")[0].log()
    assert memory_mb < MEMORY_MAX_MB


def test_size_no_name_waits_while_the_flooded_namespace_is_listed_again(site):
    """A deletion makes room for an ignored object, which only a list can find."""
    cluster = site.clusters[EU]
    cluster.delete(ingress("older", "web", namespace="team-x"))
    regions = itertools.cycle((EU, US))
    times_s = []
    deadline = time.monotonic() + 2 * RELIST_S
    while time.monotonic() < deadline:
        region = next(regions)
        cluster.apply(endpoint_slice("measured", endpoint("10.9.0.1", serving=region == EU)))
        times_s.append(moves("measured", region))
    print(f"\nduring that list: {len(times_s)} changes of readiness, at most {max(times_s):.2f} s")
    assert not readiness(site, "older")

    site.clusters[US].apply(ingress("after-flood", "web"))
    moves("after-flood", US, "a new name")
    took_s = seconds_until(lambda: is_real_name("after-flood"), 60, "it is in the NSEC chain")
    print(f"it is in the NSEC chain after another {took_s:.2f} s")


def is_real_name(name):
    """Whether the answers of both edges are signed for this name, and not for its wildcard."""
    labels = host(name).count(".") + 1
    return all(query(name, edge=edge).answer[-1][0].labels == labels for edge in EDGES)
