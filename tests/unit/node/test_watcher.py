"""A watcher that knows only a part of its cluster changes nothing. tests/lab/interop/kubernetes has the rest."""

from types import SimpleNamespace

from gslb.node.watcher import ClusterWatcher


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
