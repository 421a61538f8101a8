"""The cache by itself. Tests of the proxy make real handshakes with it."""

import ssl

from gslb.http.tls.sessions import SESSION_LIFETIME_S, SESSIONS_MAX, Resumption, SessionCache


def test_an_entry_ends_with_its_own_lifetime():
    now = 0.0
    cache = SessionCache(lambda: now, lambda: now)
    cache.store("long", None, 300)
    cache.store("short", None, 10)
    now = 10.0
    assert cache.find("long") is not None
    assert cache.find("short") is None


def test_a_full_cache_drops_the_entry_that_was_stored_first():
    cache = SessionCache(lambda: 0.0, lambda: 0.0)
    for key in (*range(SESSIONS_MAX), 0, "new"):
        cache.store(key, None, 300)
    assert [key for key in (*range(SESSIONS_MAX), "new") if cache.find(key) is None] == [1]


def test_a_suspension_is_for_one_address_and_ends():
    now = 0.0
    cache = SessionCache(lambda: now, lambda: now)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    Resumption(cache, context, "a", ("192.0.2.1", 443)).suspend()
    assert cache.find((context, "a", ("192.0.2.1", 443))) == (None, SESSION_LIFETIME_S)
    assert cache.find((context, "a", ("192.0.2.2", 443))) is None
    now = SESSION_LIFETIME_S
    assert cache.find((context, "a", ("192.0.2.1", 443))) is None
