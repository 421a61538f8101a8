"""A watcher that knows only a part of its cluster changes nothing. tests/lab/interop/kubernetes has the rest."""

from types import SimpleNamespace

import pytest

from gslb.errors import KubernetesError
from gslb.kubernetes.reflector import MISSING_LISTS
from gslb.node.watcher import ClusterWatcher
from tests.support.config.kubernetes_objects import gateway, host, listener, route


def test_claims_are_published_only_while_every_kind_is_current():
    published = []
    errors = []
    publisher = SimpleNamespace(
        publish=lambda *arguments: published.append(arguments),
        identify=lambda _: None,
        report_error=errors.append,
        members=SimpleNamespace(is_connected=False),
    )
    watcher = ClusterWatcher(SimpleNamespace(authority=""), publisher)
    for reflector in watcher.reflectors:
        watcher._publish()
        assert "not complete" in watcher.waiting_for()
        reflector._shared.problem = ""
    assert not published

    watcher._publish()
    assert "Redis" in watcher.waiting_for()
    publisher.members.is_connected = True
    assert watcher.waiting_for() == ""

    watcher.reflectors[0]._shared.problem = "status 403"
    watcher._publish()
    assert (len(published), errors[-1], watcher.waiting_for()) == (1, "status 403", "status 403")

    watcher.reflectors[0]._shared.problem = ""
    watcher._publish()  # the same claims, which clear the error
    watcher._publish()
    assert len(published) == 2


class Cluster:
    """A watcher whose lists the test completes or fails. `published` has the names of each time."""

    authority = ""

    def __init__(self):
        nameless = route("nameless", {"name": "web"})
        del nameless["spec"]["hostnames"]
        self._objects = {
            "httproutes": [nameless, route("named", {"name": "web"})],
            "gateways": [gateway(listener("a", host("shop")), listener("b", host("named")))],
        }
        self.published = []
        publisher = SimpleNamespace(
            publish=lambda claims, _: self.published.append({claim.host for claim in claims}),
            identify=lambda _: None,
            report_error=lambda _: None,
        )
        self._watcher = ClusterWatcher(self, publisher)
        self.kinds = {each.kind.plural: each._shared for each in self._watcher.reflectors}

    async def list(self, path, _selectors, on_object):
        for document in self._objects.get(path.rpartition("/")[2], ()):
            on_object(document)
        return "1"

    async def serve(self, *kinds):
        for kind in kinds:
            await self.kinds[kind].list()
            self._watcher._publish()

    def refuse(self, kind, status):
        self.kinds[kind]._record_failure(KubernetesError(f"{kind}: status {status}", status))
        self._watcher._publish()


@pytest.mark.parametrize(
    ("kind", "status"), [("gateways", 403), ("gateways", 404), ("httproutes", 404)]
)
async def test_no_name_loses_its_claim_while_the_api_server_starts(kind, status):
    cluster = Cluster()
    cluster.refuse(kind, status)
    await cluster.serve(*cluster.kinds.keys() - {kind}, kind)
    for _ in range(MISSING_LISTS - 1):
        cluster.refuse(kind, status)
    await cluster.serve(kind)
    assert cluster.published == [{host("shop"), host("named")}] * 2


@pytest.mark.parametrize("status", [403, 404])
async def test_without_gateways_routes_claim_their_own_names_and_the_log_says_why(status, caplog):
    cluster = Cluster()
    await cluster.serve(*cluster.kinds.keys() - {"gateways"})
    cluster.refuse("gateways", status)
    cluster.refuse("gateways", status)
    assert cluster.published == [{host("named")}]
    (record,) = (each for each in caplog.records if "can't read Gateways" in each.message)
    assert record.reason == f"gateways: status {status}"

    await cluster.serve("gateways")
    assert cluster.published[1:] == [{host("shop"), host("named")}]
