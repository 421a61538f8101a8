"""Operators and their applications add, list and remove domains."""

import contextlib
import http.client
import json
import re

import pytest

from gslb.admin import client
from gslb.admin.operators import OPEN_PATHS, fingerprint
from gslb.control.domains.events import SINGLE_MAX
from tests.simulation.bundles import (
    apply,
    apply_command,
    config_directory,
    rollback_command,
    use_bundles,
)
from tests.simulation.certificate_authority import use_automatic_certificates
from tests.simulation.cluster import ADMIN_PORTS
from tests.simulation.helpers import run_json, start
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse
from tests.support.repo.features import example

OTHER = f"other.{NEAREST.partition('.')[2]}"
SHOP, BLOG = "shop.customer.example", "blog.customer.example"
APP_TOKEN = "gslb_of-the-app"


def configured(new_cluster):
    cluster = new_cluster(region_count=1)
    use_automatic_certificates(cluster).add_customer_dns()
    service = {"regions": ["dublin"]} | parse(example("Customers' own domains"))
    app = {"token": fingerprint(APP_TOKEN), "scope": "domains", "services": [NEAREST]}
    cluster.file("gslb.yaml").update(
        "", services={NEAREST: service, OTHER: dict(service)}, admin={"operators": {"app": app}}
    )
    return cluster


@pytest.fixture
def cluster(new_cluster):
    cluster = configured(new_cluster)
    use_bundles(cluster)
    start(cluster)
    return cluster


def as_app(cluster, method, target):
    """Return the status and the text of the response to a request with the limited token."""
    connection = http.client.HTTPConnection("127.0.0.1", ADMIN_PORTS["edge"], timeout=30)
    with cluster.on("edge-1"), contextlib.closing(connection):
        connection.request(method, target, headers={"Authorization": f"Bearer {APP_TOKEN}"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def names(cluster, *options):
    return [domain["name"] for domain in run_json(cluster, "domains", *options)["domains"]]


def test_commands_add_list_and_remove_domains_and_can_be_repeated(cluster):
    for typed in (SHOP, " Shop.Customer.Example. "):
        added = cluster.output("domains", "add", typed, "--service", NEAREST)
        assert added.startswith(f"{SHOP} is waiting: ")
        assert f"add a CNAME to {NEAREST}" in " ".join(added.split())
    assert cluster.output("domains").split()[:3] == [SHOP, NEAREST, "waiting"]

    refused = ["https://a.example/", SHOP, f"x.{NEAREST}"]
    result = cluster.gslb("domains", "add", *refused, BLOG, "--service", OTHER, "--json")
    changes = json.loads(result.stdout)
    assert (result.exit_code, list(changes["errors"])) == (2, refused)
    assert f"a domain of {NEAREST}" in changes["errors"][SHOP]
    assert changes["domains"][0]["record"] == {"name": BLOG, "type": "CNAME", "value": OTHER}
    assert (names(cluster), names(cluster, "--service", OTHER)) == ([BLOG, SHOP], [BLOG])
    assert "did you mean" in cluster.output("domains", "--service", f"x{OTHER}", exit_code=2)

    output = cluster.output("domains", "remove", SHOP, "--service", OTHER, exit_code=2)
    assert f"it is a domain of {NEAREST}" in output
    assert f"is removed from {NEAREST}" in cluster.output("domains", "remove", SHOP)
    assert "is not a domain" in cluster.output("domains", "remove", SHOP)
    assert "is not a domain" in cluster.output("domains", "remove", SHOP, "--service", NEAREST)
    assert names(cluster) == [BLOG]
    with pytest.raises(client.NodeRefused, match="send the request to an edge"):
        cluster.api("/domains", on="dublin")


def test_a_dry_run_changes_no_domain_and_a_page_leads_to_the_next(cluster):
    path = f"/services/{NEAREST}/domains"
    assert cluster.api(f"{path}/{SHOP}", method="PUT", dry_run="yes")["state"] == "waiting"
    assert names(cluster) == []
    cluster.output("domains", "add", SHOP, BLOG, "--service", NEAREST)
    assert cluster.api(f"{path}/{SHOP}", method="DELETE", dry_run="yes")["removed"]

    first = cluster.api(path, limit="1")
    last = cluster.api(path, limit="1", after=first["next"])
    assert [page["domains"][0]["name"] for page in (first, last)] == [BLOG, SHOP]
    assert last["next"] is None


def test_a_limited_token_manages_only_the_domains_of_its_service(cluster):
    cluster.output("domains", "add", BLOG, "--service", OTHER)
    own = f"/v1/services/{NEAREST}/domains"
    assert [as_app(cluster, "PUT", f"{own}/{SHOP}")[0] for _ in range(2)] == [201, 200]
    assert [
        one["name"] for one in json.loads(as_app(cluster, "GET", "/v1/domains")[1])["domains"]
    ] == [SHOP]

    # A taken name looks the same whoever has it, and can't be removed.
    status, text = as_app(cluster, "PUT", f"{own}/{BLOG}")
    assert (status, OTHER in text) == (409, False)
    assert as_app(cluster, "PUT", f"{own}/{OTHER}") == (409, text.replace(BLOG, OTHER))
    assert not json.loads(as_app(cluster, "DELETE", f"{own}/{BLOG}")[1])["removed"]
    assert as_app(cluster, "GET", f"{own}/{BLOG}")[0] == 404

    statuses = {}
    paths = cluster.api("/openapi.json")["paths"] | {"/": ["get"], "/page/app.js": ["get"]}
    for path, methods in paths.items():
        service = OTHER if "/domains" in path else NEAREST
        target = re.sub(r"{\w+}", "x", path.replace("{service}", service).replace("{domain}", BLOG))
        for method in methods:
            for query in ("",) if method == "get" else ("", "?dry_run=yes"):
                statuses[method, path, query], text = as_app(
                    cluster, method.upper(), target + query
                )
                assert OTHER not in text, path
    assert len(statuses) > 80
    allowed = {path: status for (_, path, _), status in statuses.items() if status != 403}
    assert allowed.keys() == {*OPEN_PATHS, "/v1/domains", "/v1/domains/{domain}"}
    assert allowed["/v1/domains/{domain}"] == 404
    assert names(cluster) == [BLOG, SHOP]


def test_an_edge_that_may_lack_a_removal_does_not_call_a_name_taken(cluster):
    cluster.output("domains", "add", SHOP, "--service", OTHER)
    cluster.kill(*cluster.topology.stores)
    cluster.wait(5)
    own = f"/v1/services/{NEAREST}/domains"
    assert [as_app(cluster, "PUT", f"{own}/{name}")[0] for name in (SHOP, OTHER)] == [503, 409]


def test_many_new_domains_take_few_events_of_the_history(cluster, monkeypatch):
    monkeypatch.setattr("gslb.control.domains.events.PERIOD_S", 15.0)
    for number in range(SINGLE_MAX + 4):
        assert as_app(cluster, "PUT", f"/v1/services/{NEAREST}/domains/{number}.example")[0] == 201
    cluster.wait(15)
    events = [one for one in cluster.api("/events")["events"] if one["kind"] == "domain"]
    assert [event["author"] for event in events] == ["app"] * (SINGLE_MAX + 1)
    assert events[0]["text"].endswith("added: 5.example, 6.example, 7.example and 1 more")
    assert "0.example" in cluster.output("history")


def test_a_later_configuration_takes_a_domain_only_with_a_confirmation(cluster):
    apply(cluster)
    cluster.output("domains", "add", SHOP, "--service", NEAREST)
    explain = "explain", f"http://{SHOP}/", "--client", "81.2.69.142"
    explained = run_json(cluster, *explain)
    assert (explained["name"], explained["request"]["server_host"]) == (NEAREST, SHOP)
    assert f"{SHOP} is a domain of {NEAREST}" in explained["domain_note"]

    cluster.file("gslb.yaml").set(f"services/{NEAREST}/customer_domains", False)
    finding = f"domain-removed/{NEAREST}/{SHOP}"
    directory = str(config_directory(cluster))
    planned = json.loads(cluster.gslb("plan", "--config", directory, "--json").stdout)
    assert [one["name"] for one in planned["findings"]] == [finding]
    assert finding in cluster.output(*apply_command(cluster), exit_code=2)
    apply(cluster, "--accept", f"domain-removed/{NEAREST}")

    cluster.until(lambda: ("domain_conflict", NEAREST) in cluster.problems(), within_s=5)
    assert cluster.output("domains").split()[:3] == [SHOP, NEAREST, "conflict"]
    assert "isn't served" in cluster.output(*explain, exit_code=1)
    assert f"{SHOP}: served as a domain" in cluster.output(*rollback_command(cluster, "--dry-run"))
    cluster.output("domains", "remove", SHOP)
    cluster.until(lambda: ("domain_conflict", NEAREST) not in cluster.problems(), 90, poll_s=5)


def test_a_start_with_files_that_drop_a_domain_keeps_serving_it(new_cluster):
    cluster = configured(new_cluster)
    cluster.start()  # the command waits until the edge accepts changes
    cluster.output("domains", "add", SHOP, "--service", NEAREST)
    cluster.stop("edge-1")
    cluster.file("gslb.yaml").set(f"services/{NEAREST}/customer_domains", False)
    cluster.deploy("edge-1")
    cluster.start("edge-1")
    cluster.until(lambda: cluster.logged("edge-1", "--accept domain-removed/"), within_s=30)
    assert cluster.output("domains").split()[:3] == [SHOP, NEAREST, "waiting"]
