"""A server of a small shop, whose customers log in: `python -m tests.lab.bench.sessions.shop NAME PORT STORE`.

Under `/KIND/memory/` it remembers the log-ins itself, under `/KIND/store/` in the Redis at the port STORE, as all
servers of the shop do. A customer is known by the cookie SID, or by the field X-Device of an app.
"""

from __future__ import annotations

import secrets
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from redis import Redis

DOMAIN = "example.com"


class Shop(ThreadingHTTPServer):
    """One server, with the log-ins that it remembers."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, name: str, port: int, store: int) -> None:
        super().__init__(("127.0.0.1", port), Request)
        self.name = name
        self.log_ins: dict[str, str] = {}
        self.store = Redis(port=store, decode_responses=True)

    def handle_error(self, *_: object) -> None:
        """A connection that was reset is no news."""


class Request(BaseHTTPRequestHandler):
    """`/KIND/STATE/login?NAME` logs a customer in; `/KIND/STATE/account` answers with the name, or 401."""

    protocol_version = "HTTP/1.1"
    server = Shop

    def do_GET(self) -> None:
        path, _, name = self.path.partition("?")
        shared = "/store/" in path
        page = path.rpartition("/")[2]
        if page == "health":
            self._answer(200, "ok")
        elif page == "login":
            device = self.headers["X-Device"]
            key = device or secrets.token_hex(16)
            if shared:
                self.server.store.set(key, name)
            else:
                self.server.log_ins[key] = name
            self._answer(
                200, name, "" if device else f"SID={key}; Path=/; Domain={DOMAIN}; HttpOnly"
            )
        else:
            key = self.headers["X-Device"] or self._cookie("SID")
            user = self.server.store.get(key) if shared else self.server.log_ins.get(key)
            self._answer(200 if user else 401, user or "please log in")

    def _cookie(self, name: str) -> str:
        pairs = [
            cookie.strip().partition("=") for cookie in self.headers.get("Cookie", "").split(";")
        ]
        return next((value for key, _, value in pairs if key == name), "")

    def _answer(self, status: int, text: str, cookie: str = "") -> None:
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.send_header("X-Server", self.server.name)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        """Writes no log."""


if __name__ == "__main__":
    Shop(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])).serve_forever()
