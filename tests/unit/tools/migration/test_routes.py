"""The routes that an imported service gets."""

import pytest

from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.routes import with_routes
from gslb.tools.migration.services import ImportedService

ZONE = ImportedZone("example.com", [], {"www": ImportedService(("a", "b"), 60)})
CLOSED = {"routes": [{"match": {}, "respond": {"status": 503}}]}


@pytest.mark.parametrize(
    ("open_pools", "known", "http"),
    [
        ({"a": "web", "b": "web"}, (), {"routes": [{"match": {}, "pool": "web"}]}),
        ({"a": "web", "b": "app"}, (), CLOSED),
        ({"a": "web", "b": None}, (), CLOSED),
        ({"c": "web"}, (), {}),
        ({"a": "web", "b": "web"}, ("www",), {}),
    ],
)
def test_a_new_service_gets_a_pool_only_if_its_regions_agree(open_pools, known, http):
    assert with_routes(ZONE, open_pools, known, ImportNotes()).services["www"].http == http
