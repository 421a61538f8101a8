"""Builds the URL of a login page, with the way back to the page that a visitor has asked for.

Variables stand only in the query, and are escaped. So a client chooses neither where the redirect
leads, nor the parameters that the login page gets.
"""

import re
from urllib.parse import quote

from gslb.http.request import Request
from gslb.http.request_head import TARGET_BYTES_MAX

SIGN_IN_VARIABLES = "scheme", "method", "host", "target", "path"
VARIABLE = re.compile(rf"\{{({'|'.join(SIGN_IN_VARIABLES)})\}}")


def sign_in_url(sign_in: str, request: Request, scheme: bytes) -> bytes:
    """Fill in the variables of a valid `sign_in`, or add the parameter `rd` if it has none."""
    if "{" in sign_in:
        # A login page that returns to `//example.org` would send the visitor to another site.
        url = _filled_in(sign_in, request, scheme, b"/" + request.target.lstrip(b"/\\"))
        is_usable = len(url) <= TARGET_BYTES_MAX
        return (url if is_usable else _filled_in(sign_in, request, scheme, b"/")).encode()

    # oauth2-proxy and Authelia take `rd`. On the same host, that is only the target, since
    # oauth2-proxy needs a list of the hosts to which it may return.
    original = request.target
    if not sign_in.startswith("/") or original.startswith((b"//", b"/\\")):
        original = b"%b://%b%b" % (scheme, request.sent_host.encode(), original)
    url = f"{sign_in}{'&' if '?' in sign_in else '?'}rd={quote(original)}"
    # It is better to arrive at the home page than to get a 414 instead of the login.
    return (url if len(url) <= TARGET_BYTES_MAX else sign_in).encode()


def _filled_in(sign_in: str, request: Request, scheme: bytes, target: bytes) -> str:
    parts = scheme, request.method, request.sent_host.encode(), target, target.partition(b"?")[0]
    values = dict(zip(SIGN_IN_VARIABLES, parts, strict=True))
    return VARIABLE.sub(lambda variable: quote(values[variable[1]]), sign_in)
