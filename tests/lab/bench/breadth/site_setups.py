"""The setups for what a web site needs of its routes: logins, CORS, redirects, headers and error pages."""

from base64 import b64encode
from collections.abc import Sequence
from hashlib import sha1

import bcrypt

from tests.lab.bench.breadth.backends import Backends
from tests.lab.bench.breadth.setups import ANY_ROUTE, PASS, Caddy, HAProxy, Nginx, Setup

USER, PASSWORD = "ada", "correct-horse"
ORIGIN = "https://www.example.com"


def site_setups(backends: Backends) -> dict[str, Setup]:
    web = backends.at(*backends.site.servers)
    return {
        "password": _password(web, backends),
        "sign-on": _sign_on(web),
        "cors": _cors(web),
        "redirect-group": _redirect_with_group(web),
        "on-success": _header_on_success(web),
        "error-page": _error_page(web, backends),
        "closed-path": _closed_path(web),
    }


def _password(web: Sequence[str], backends: Backends) -> Setup:
    """nginx and HAProxy check the password of each request, so they get their cheapest form of it."""
    slow = bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(5))
    quick = b64encode(sha1(PASSWORD.encode(), usedforsecurity=False).digest()).decode()
    file = backends.site.write("bcrypt.htpasswd", f"{USER}:{slow.decode()}\n")
    for_nginx = backends.site.write("sha.htpasswd", f"{USER}:{{SHA}}{quick}\n")
    for_nginx.chmod(0o644)  # its workers aren't root
    accounts = [{"username": USER, "password": b64encode(slow).decode()}]
    providers = {"http_basic": {"accounts": accounts, "hash_cache": {}}}
    return Setup(
        web,
        balancer={"routes": [ANY_ROUTE | {"auth": {"basic": {"file": str(file)}}}]},
        nginx=Nginx(f"auth_basic site; auth_basic_user_file {for_nginx};"),
        haproxy=HAProxy(
            ["http-request auth unless { http_auth(users) }"],
            sections=["userlist users", f"user {USER} insecure-password {PASSWORD}"],
        ),
        caddy=Caddy([{"handle": [{"handler": "authentication", "providers": providers}]}]),
    )


def _sign_on(web: Sequence[str]) -> Setup:
    """The servers stand in for the sign-on service, and their ETag for the user's name."""
    auth = {"forward": {"pool": "sso", "path": "/auth", "headers": ["ETag"]}}
    user = {"ETag": ["{http.reverse_proxy.header.ETag}"]}
    copy = {"handle": [{"handler": "headers", "request": {"set": user}}]}
    ask = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": each} for each in web],
        "rewrite": {"method": "GET", "uri": "/auth"},
        "handle_response": [{"match": {"status_code": [2]}, "routes": [copy]}],
    }
    return Setup(
        web,
        balancer={"routes": [ANY_ROUTE | {"auth": auth}], "pools": {"sso": {"servers": web}}},
        nginx=Nginx(
            "proxy_set_header ETag $user;",
            server=f"""
                location / {{ auth_request /auth; auth_request_set $user $upstream_http_etag; {PASS} }}
                location = /auth {{ internal; proxy_method HEAD; {PASS} }}""",
        ),
        haproxy=None,
        caddy=Caddy([{"handle": [ask]}]),
    )


def _cors(web: Sequence[str]) -> Setup:
    fields = (
        "add_header Access-Control-Allow-Origin $allowed always; add_header Vary Origin always;"
    )
    preflight = "add_header Access-Control-Allow-Headers $http_access_control_request_headers;"
    return Setup(
        web,
        balancer={"routes": [ANY_ROUTE | {"cors": {"origins": [ORIGIN]}}]},
        nginx=Nginx(
            f"map $http_origin $allowed {{ {ORIGIN} $http_origin; }}",
            server=f"""location / {{
                if ($request_method = OPTIONS) {{ {fields} {preflight} return 204; }}
                {fields} {PASS} }}""",
        ),
        haproxy=None,
        caddy=None,
    )


def _redirect_with_group(web: Sequence[str]) -> Setup:
    route = {"match": {"path": {"regex": "/blog/(.*)"}}, "redirect": {"to": ORIGIN + "/{1}"}}
    location = {"Location": [ORIGIN + "/{http.regexp.blog.1}"]}
    match = {"path_regexp": {"name": "blog", "pattern": "^/blog/(.*)$"}}
    response = {"handler": "static_response", "status_code": 302, "headers": location}
    return Setup(
        web,
        balancer={"routes": [route, ANY_ROUTE]},
        nginx=Nginx(
            server=f"location ~ ^/blog/(.*)$ {{ return 302 {ORIGIN}/$1; }} location / {{ {PASS} }}"
        ),
        haproxy=HAProxy(
            [
                f"http-request redirect location {ORIGIN}%[path,regsub(^/blog,)] if {{ path_beg /blog/ }}"
            ]
        ),
        caddy=Caddy([{"match": [match], "handle": [response]}]),
    )


def _header_on_success(web: Sequence[str]) -> Setup:
    edits = {"set": {"Cache-Control": "immutable"}, "when": "success"}
    response = {"set": {"Cache-Control": ["immutable"]}, "require": {"status_code": [2, 304]}}
    return Setup(
        web,
        balancer={"routes": [ANY_ROUTE | {"response_headers": edits}]},
        nginx=Nginx("add_header Cache-Control immutable;"),
        haproxy=HAProxy(["http-response set-header Cache-Control immutable if { status 200:299 }"]),
        caddy=Caddy(reverse_proxy={"headers": {"response": response}}),
    )


def _closed_path(web: Sequence[str]) -> Setup:
    closed = {"match": {"path": "/admin/*"}, "respond": {"status": 403}}
    refusal = {"handler": "static_response", "status_code": 403}
    return Setup(
        web,
        balancer={"routes": [closed, ANY_ROUTE]},
        nginx=Nginx(server=f"location /admin/ {{ return 403; }} location / {{ {PASS} }}"),
        haproxy=HAProxy(["http-request deny if { path_beg /admin/ }"]),
        caddy=Caddy([{"match": [{"path": ["/admin/*"]}], "handle": [refusal]}]),
    )


def _error_page(web: Sequence[str], backends: Backends) -> Setup:
    page = backends.site.write("closed.html", "<p>This page is closed.</p>\n" * 40)
    page.chmod(0o644)
    closed = {"match": {"path": "/closed"}, "pool": "web", "allow": ["192.0.2.1"]}
    return Setup(
        web,
        balancer={"routes": [closed | {"error_pages": {"403": str(page)}}, ANY_ROUTE]},
        nginx=Nginx(
            server=f"""
                location = /closed {{ allow 192.0.2.1; deny all; error_page 403 /closed.html; }}
                location = /closed.html {{ root {page.parent}; }}
                location / {{ {PASS} }}"""
        ),
        haproxy=HAProxy(
            [
                f"http-request deny content-type text/html file {page} if {{ path /closed }} !{{ src 192.0.2.1 }}"
            ]
        ),
        caddy=None,
    )
