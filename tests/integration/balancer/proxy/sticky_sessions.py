"""A plan with sticky sessions and a client that sends cookies, for tests of the proxy."""

import asyncio
import http.cookies
from dataclasses import replace

from gslb.model import Sticky
from tests.support.proxy.proxy_harness import one_response, plan_of, pool_of

SECRET = b"one secret for every node"


def plan(servers, region="eu-west", **sticky):
    base_plan = plan_of(replace(pool_of(servers), sticky=Sticky(**sticky)), session_secret=SECRET)
    return replace(base_plan, balancer=replace(base_plan.balancer, region=region))


def sending(cookies: dict[str, str]) -> bytes:
    return (
        b"Cookie: "
        + "; ".join(f"{name}={value}" for name, value in cookies.items()).encode()
        + b"\r\n"
    )


def heard(backends) -> list[int]:
    return [len(backend.heads) for backend in backends]


class Browser:
    """A client with one connection."""

    async def open(self, port: int) -> Browser:
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", port)
        return self

    async def ask(self, cookies: dict[str, str], times=1, more=b"", body=b"") -> dict[str, str]:
        """Sends the same request a few times; returns the cookies that the last response sets."""
        fields = sending(cookies) if cookies else b""
        for _ in range(times):
            self._writer.write(
                b"GET / HTTP/1.1\r\nHost: www.example.com\r\n%b%b\r\n%b" % (fields, more, body)
            )
            status, response_fields, self.body = await one_response(self._reader)
            assert status == 200
        return {
            name: morsel.value
            for name, morsel in http.cookies.SimpleCookie(
                response_fields.get("set-cookie", "")
            ).items()
        }

    def close(self) -> None:
        self._writer.close()
