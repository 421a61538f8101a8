"""An application or an ingress controller. It answers with its own address.

`/ready` is for a readiness probe, and `/ready=503` sets the status of that.
"""

import signal
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/ready="):
            self.server.ready_status = int(self.path.removeprefix("/ready="))
        body = self.connection.getsockname()[0].encode()
        self.send_response(self.server.ready_status if self.path == "/ready" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class WebServer(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # without a DNS lookup
    ready_status = 200

    def __init__(self, address, port):
        super().__init__((address, port), _Handler)
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def handle_error(self, *_):
        pass  # a pod has ended during its probe

    def close(self):
        self.shutdown()
        self.server_close()


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    WebServer("", 8000)
    signal.sigwait({signal.SIGTERM})
