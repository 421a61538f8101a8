"""An HTTP server that stands in for a region, for tests of the health checks of services."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Site:
    """The servers of one region: each host has its own status."""

    def __init__(self, address, port):
        self.status = {}
        self.hosts = set()  # from which a page was requested
        site = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                host = self.headers["Host"].partition(":")[0]
                if self.path == "/page":
                    site.hosts.add(host)
                with contextlib.suppress(OSError):
                    self.send_response(site.status.get(host, 200))
                    self.send_header("Content-Length", "0")
                    self.end_headers()

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer((address, port), Handler)
        self._server.daemon_threads = True
        self.port = port
        threading.Thread(target=self._server.serve_forever, args=(0.1,), daemon=True).start()

    def close(self):
        self._server.shutdown()
        self._server.server_close()
