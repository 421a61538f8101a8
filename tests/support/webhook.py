"""A webhook receiver in a thread, for end-to-end tests of alerts."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Hook(ThreadingHTTPServer):
    """A webhook that keeps what it is told."""

    def __init__(self, address="127.0.0.1"):
        self.told = []

        class Take(BaseHTTPRequestHandler):
            def do_POST(self):
                self.server.told.append(
                    json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                )
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_):
                """Says nothing."""

        super().__init__((address, 0), Take)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def of(self, rule):
        """(status, subject) of all that was told of a rule."""
        return [
            (one["status"], one["subject"])
            for said in self.told
            for one in said["alerts"]
            if one["rule"] == rule
        ]
