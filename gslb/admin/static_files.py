"""Serves the static files in `dashboard/`. They are public; the data comes from the API."""

from functools import cache
from importlib.resources import files

from aiohttp import hdrs, web

from gslb.admin.demo_api import is_demo
from gslb.admin.operators import DASHBOARD_PREFIX

INDEX = "index.html"
DEMO_TAGS = (
    b'<link rel="stylesheet" href="/page/demo.css">\n'
    b'<script type="module" src="/page/demo.js"></script>\n'
)
CONTENT_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript"}
# Allow only scripts and styles from this origin, so that injected text can't run.
CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; "
    "form-action 'none'; base-uri 'none'; frame-ancestors 'none'"
)


@cache
def _files() -> dict[str, bytes]:
    """Return the content of each file by name. In a demo, its own files are added."""
    folder = files("gslb.admin").joinpath("dashboard")
    contents = {entry.name: entry.read_bytes() for entry in folder.iterdir() if entry.is_file()}
    if is_demo():
        contents |= {entry.name: entry.read_bytes() for entry in folder.joinpath("demo").iterdir()}
        contents[INDEX] = contents[INDEX].replace(b"</html>", DEMO_TAGS + b"</html>")
    return contents


def serve(name: str) -> web.Response:
    """Return the response for a static file. Raises HTTPNotFound if it doesn't exist."""
    content = _files().get(name)
    if content is None:
        raise web.HTTPNotFound
    headers = {
        "Content-Security-Policy": CONTENT_SECURITY_POLICY,
        "X-Content-Type-Options": "nosniff",
        "Referrer-Policy": "no-referrer",
    }
    content_type = CONTENT_TYPES[name.rpartition(".")[2]]
    response = web.Response(
        body=content, content_type=content_type, charset="utf-8", headers=headers
    )
    response.enable_compression()
    return response


def add_routes(router: web.UrlDispatcher) -> None:
    """Add the route for the dashboard's files."""

    async def show(request: web.Request) -> web.Response:
        return serve(request.match_info["name"])

    router.add_get(DASHBOARD_PREFIX + "{name}", show)


def accepts_html(request: web.Request) -> bool:
    """Return whether the client accepts HTML, as a browser does."""
    return "text/html" in request.headers.get(hdrs.ACCEPT, "")
