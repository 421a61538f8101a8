"""A server for single sign-on whose answers a test controls, and the routes that ask it."""

import asyncio

from gslb.model import AccessPolicy, ForwardAuth, Route
from tests.support.proxy.proxy_harness import fields_of, read_head

SSO = ForwardAuth("sso", "/auth?app=1", ("X-User",), "/sso/start")
LOGGED_IN = {"cookie": "session=alice"}


def response(status, *lines, body=b""):
    head = "\r\n".join((f"HTTP/1.1 {status} -", f"Content-Length: {len(body)}", *lines, "", ""))
    return head.encode() + body


def guarded(auth=SSO, pool="web", **settings):
    return Route(pool, access=AccessPolicy(auth=auth), **settings)


class SignOn:
    """The handler of a Backend. It admits LOGGED_IN, unless it has a fixed `reply`.

    Attributes:
        lines: Further fields of each response.
        may_answer: Clear it to let subrequests wait.
    """

    def __init__(self):
        self.reply = None
        self.lines = ()
        self.may_answer = asyncio.Event()
        self.may_answer.set()

    async def __call__(self, backend, reader, writer):
        while True:
            head = await read_head(reader)
            backend.heads.append(head)
            await self.may_answer.wait()
            if LOGGED_IN["cookie"] in fields_of(head).get("cookie", ""):
                usual = response(202, "X-User: alice", "X-Other: secret", *self.lines)
            else:
                usual = response(401, "WWW-Authenticate: Bearer", *self.lines, body=b"log in")
            writer.write(self.reply or usual)
