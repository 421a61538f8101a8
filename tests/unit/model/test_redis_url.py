"""The forms and options of Redis URLs, and their errors."""

import pytest

from gslb.errors import RedisUrlError
from gslb.model.redis_url import RedisTls, parse_redis_url


def test_the_parts_of_a_sentinel_url():
    url = parse_redis_url("redis+sentinel://u:s%2Fcret@a,[::1]:2/main/3?sentinel_password=secret")
    assert url.public == "redis+sentinel://a,[::1]:2/main/3"
    assert (url.hosts, url.master, url.database) == ((("a", 26_379), ("::1", 2)), "main", 3)
    assert (url.username, url.password, url.sentinel_password) == ("u", "s/cret", "secret")
    assert "cret" not in repr(url)


def test_the_parts_of_a_unix_url():
    url = parse_redis_url("unix://:secret@/run/a@b%20c.sock?db=2")
    assert (url.kind, url.socket, url.database) == ("single", "/run/a@b c.sock", 2)


@pytest.mark.parametrize("base", ["redis://a", "redis+sentinel://a/main", "redis+cluster://a"])
def test_all_modes_have_the_same_tls_options(base):
    def tls(options):
        return parse_redis_url(f"{base}?{options}").tls

    assert tls("") is tls("ssl=false") is None
    assert tls("ssl=True") == RedisTls(None, None, None, verify=True, check_hostname=True)
    assert not tls("ssl_cert_reqs=none").verify
    assert not tls("ssl_check_hostname=false").check_hostname


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("", "redis://host:6379/0 or rediss://"),
        ("http://:secret@a", "redis://host:6379/0 or rediss://"),
        ("redis://a,b", "as redis://host:6379/0$"),
        ("redis://a/zero", "as redis://host:6379/0$"),
        ("redis://a:0", "as redis://host:6379/0$"),
        ("unix://run/redis.sock", "unix:///path"),
        ("redis+sentinel://a:1", "/NAME/0"),
        ("redis+sentinel://a:1/main/x", "/NAME/0"),
        ("redis+sentinel://a:x,b:1/main", "/NAME/0"),
        ("redis+cluster://a:1/3", "host:6379$"),
        ("redis+cluster://u:secret@,b:1", "host:6379;"),
        ("redis://[::1:secret@", "percent-encoded"),
        ("redis://:secret/1@a", "percent-encoded"),
        ("redis://u:1?secret@a", "percent-encoded"),
        ("redis+sentinel://u:1/secret@a", "percent-encoded"),
        ("redis://:secret@a?socket_timeout=1", "no option 'socket_timeout'"),
        ("redis://a?ssl=1", "write true or false"),
        ("rediss://a?ssl=false", "contradicts"),
        ("rediss://a?ssl_cert_reqs=optional", "write required or none"),
        ("rediss://a?ssl_keyfile=key.pem", "add ssl_certfile"),
        ("unix:///a?db=x", "not a number"),
    ],
)
def test_an_invalid_url_is_reported_without_its_password(url, message):
    with pytest.raises(RedisUrlError, match=message) as error:
        parse_redis_url(url)
    assert "secret" not in str(error.value)


@pytest.mark.parametrize(
    "url",
    [
        "redis+sentinel://h/m?sentinel_password=a&hunter2",
        "redis+sentinel://h/m&sentinel_password=hunter2",
        "redis+cluster://h:6379,password=hunter2",
        "redis://u:a hunter2@h",
    ],
)
def test_a_misplaced_password_is_refused_without_being_shown(url):
    with pytest.raises(RedisUrlError) as error:
        parse_redis_url(url)
    assert "hunter2" not in str(error.value)
