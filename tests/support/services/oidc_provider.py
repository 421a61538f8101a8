"""An OpenID Connect provider with one user, who is logged in without being asked."""

import base64
import contextlib
import json
import time
from collections.abc import Iterator
from http.server import ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256

from tests.support.http.http_stub import StubHandler, http_stub

EMAIL = "ada@example.com"


def _encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class _Provider(StubHandler):
    def do_GET(self) -> None:
        url = urlsplit(self.path)
        issuer = self.server.issuer
        if url.path == "/authorize":
            query = dict(parse_qsl(url.query))
            result = urlencode({"code": "granted", "state": query["state"]})
            self.reply(302, headers={"Location": f"{query['redirect_uri']}?{result}"})
        elif url.path == "/keys":
            modulus = self.server.key.public_key().public_numbers().n.to_bytes(256)
            self._json(keys=[{"kty": "RSA", "alg": "RS256", "n": _encoded(modulus), "e": "AQAB"}])
        else:
            self._json(
                issuer=issuer,
                authorization_endpoint=f"{issuer}/authorize",
                token_endpoint=f"{issuer}/token",
                jwks_uri=f"{issuer}/keys",
            )

    def do_POST(self) -> None:
        self.server.grants.append(dict(parse_qsl(self.read_body().decode()))["grant_type"])
        claims = {
            "iss": self.server.issuer,
            "aud": self.server.client_id,
            "sub": "ada",
            "email": EMAIL,
            "email_verified": True,
            "exp": int(time.time()) + 3600,
        }
        signed = ".".join(
            _encoded(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims)
        )
        signature = self.server.key.sign(signed.encode(), padding.PKCS1v15(), SHA256())
        self._json(
            id_token=f"{signed}.{_encoded(signature)}",
            access_token="access",
            refresh_token="refresh",
            token_type="Bearer",
            expires_in=3600,
        )

    def _json(self, **content: object) -> None:
        self.reply(200, json.dumps(content).encode(), {"Content-Type": "application/json"})


@contextlib.contextmanager
def oidc_provider(client_id: str) -> Iterator[ThreadingHTTPServer]:
    """Runs it at the URL `issuer`. `grants` has the `grant_type` of each request for a token."""
    key = rsa.generate_private_key(65537, 2048)
    with http_stub(_Provider, key=key, client_id=client_id, grants=[]) as server:
        server.issuer = f"http://127.0.0.1:{server.server_port}"
        yield server
