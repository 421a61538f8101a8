import pytest

from gslb.health.primaries import Primaries, count_primaries


@pytest.mark.parametrize(
    ("passing", "total", "for_tcp", "for_http"),
    [
        (0, 0, Primaries.NONE, Primaries.NONE),
        (0, 2, Primaries.NONE, Primaries.NONE),
        (1, 1, Primaries.ONE, Primaries.ONE),
        (2, 4, Primaries.SEVERAL, Primaries.ONE),
        (4, 4, Primaries.SEVERAL, Primaries.SEVERAL),
    ],
)
def test_only_http_servers_may_share_a_primary(passing, total, for_tcp, for_http):
    assert count_primaries(passing, total, is_tcp=True) is for_tcp
    assert count_primaries(passing, total, is_tcp=False) is for_http
