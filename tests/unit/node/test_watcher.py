"""A watcher that knows only a part of its cluster changes nothing. tests/kubernetes has the rest."""

from types import SimpleNamespace

from gslb.node.watcher import ClusterWatcher


def test_claims_are_published_only_while_every_kind_is_current():
    published = []
    errors = []
    publisher = SimpleNamespace(publish=published.append, report_error=errors.append)
    watcher = ClusterWatcher(None, publisher)
    for reflector in watcher.reflectors:
        watcher._publish()
        reflector.problem = ""
    assert not published

    watcher._publish()
    watcher.reflectors[0].problem = "status 403"
    watcher._publish()
    assert (len(published), errors[-1]) == (1, "status 403")
