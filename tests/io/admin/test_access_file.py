"""The client sends its token only to the certificate that the access file names."""

import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from gslb.admin import client
from gslb.admin.access_file import Access, new_admin_certificate
from gslb.errors import GslbError


def test_only_the_pinned_certificate_gets_the_token(tmp_path, monkeypatch):
    monkeypatch.setattr(client, "_connect_unix", lambda *_, **__: None)  # as on another host
    monkeypatch.setattr(client, "TIMEOUT_S", 60.0)
    tokens = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            tokens.append(self.headers["Authorization"])
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}")

    own = new_admin_certificate()
    (tmp_path / "admin.pem").write_text(own.certificate + own.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "admin.pem")
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.handle_error = lambda *_: None  # the client closes the refused connections
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()

        def request(fingerprint):
            url = f"https://127.0.0.1:{server.server_port}"
            options = {"token": "secret", "fingerprint": fingerprint, "timeout_s": 60.0}
            return client.request_json(url, "/bundle", **options)

        try:
            with pytest.raises(client.NodeUnreachable, match="not the expected one"):
                request(new_admin_certificate().fingerprint)
            with pytest.raises(client.NodeUnreachable, match="CERTIFICATE_VERIFY_FAILED"):
                request("")
            assert request(own.fingerprint) == {}
        finally:
            server.shutdown()
    assert tokens == ["Bearer secret"]


def test_an_access_file_has_only_https_urls(tmp_path):
    file = tmp_path / "access.json"
    access = Access({"https://192.0.2.53:9470": "sha256:00"}, "secret")
    file.write_text(access.text)
    assert Access.read(file) == access
    file.write_text(access.text.replace("https", "http"))
    with pytest.raises(GslbError, match="must list URLs that begin with https://"):
        Access.read(file)
