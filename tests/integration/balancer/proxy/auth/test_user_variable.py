"""`{user}`: a server learns who has given a password, and no client can choose that name."""

import asyncio

import pytest

from gslb.model.passwords import parse_users
from tests.integration.balancer.proxy.configured_region import Region, route
from tests.support.clocks.async_wait import until
from tests.support.proxy.passwords import authorization, sha1_line
from tests.support.proxy.proxy_harness import fields_of

pytestmark = pytest.mark.quick_clock

PASSWORD = {"basic": {"file": "htpasswd"}}
FORGED = {"remote-user": "root", "remote_user": "root"}


def login(name, password):
    return {"authorization": authorization(name, password).decode()}


@pytest.fixture(params=[False, True], ids=["http1", "http2"])
async def serve(request, tmp_path, start, backend):
    region = Region(tmp_path, start, backend, request.param)

    async def run(*routes):
        await region.run(*routes)
        users = parse_users(sha1_line("ada", "right")).users
        region.running.proxy.passwords.set_users({str(tmp_path / "htpasswd"): users})
        return region

    async with region.cleanup:
        yield run
        region.running.proxy.passwords.close()
        await until(
            lambda: all(one.get_name() != "hashing passwords" for one in asyncio.all_tasks())
        )


@pytest.mark.parametrize("key", ["set", "add"])
async def test_the_server_gets_the_name_of_the_user_and_never_that_of_a_client(serve, key):
    rules = {key: {"Remote-User": "{user}"}, "remove": ["Authorization"]}
    region = await serve(route("/admin/*", auth=PASSWORD, request_headers=rules), route("/*"))
    assert await region.status("/admin/a", FORGED | login("root", "right")) == 401
    for path in "/admin/a", "/open":
        assert await region.status(path, FORGED | login("ada", "right")) == 200
    guarded, unguarded = region.server.heads
    assert (fields_of(guarded)["remote-user"], "authorization" in fields_of(guarded)) == (
        "ada",
        False,
    )
    assert b"root" not in guarded + unguarded


async def test_a_name_whose_password_was_not_checked_gives_no_field(serve):
    rules = {"request_headers": {"set": {"Remote-User": "{user}@example.com"}}}
    region = await serve(route("/admin/*", auth=PASSWORD, **rules), route("/*", **rules))
    await region.ask("/open", login("root", "any"))
    await region.ask("/admin/a", login("ada", "right"))
    users = [fields_of(head).get("remote-user") for head in region.server.heads]
    assert users == [None, "ada@example.com"]
