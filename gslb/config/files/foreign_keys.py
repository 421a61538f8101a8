"""Says what gslb has in place of a key of nginx, HAProxy, Caddy or Traefik."""

_OTHERS = "see docs/howto/coming-from.md#what-gslb-leaves-to-others"

# The keys in each group share a remedy.
POINTERS = {
    "root alias index try_files autoindex file_server static": (
        f"gslb serves no static files, so make a web server the pool's server: {_OTHERS}"
    ),
    "auth basic_auth auth_basic auth_basic_user_file": (
        "write `auth: {basic: {file: htpasswd}}` in a route: see docs/howto/passwords.md"
    ),
    "auth_request forward_auth jwt oauth2 oidc": (
        "write `auth.forward` in a route: see docs/howto/single-sign-on.md"
    ),
    "cache caching proxy_cache proxy_cache_path proxy_cache_valid": (
        f"gslb has no cache, so make one the pool's server: {_OTHERS}"
    ),
    "fastcgi fastcgi_pass php_fastcgi uwsgi_pass scgi_pass lua": (
        f"gslb has no FastCGI or scripts: {_OTHERS}"
    ),
    "cors": "write `cors` in a route: see docs/reference/routing.md#cors",
    "upstream upstreams backend backends proxy_pass reverse_proxy use_backend default_backend": (
        "list the `servers` in `balancer.pools`, and name that `pool` in a route"
    ),
    "bind frontend frontends entry_points": "write `balancer.listen`",
    "locations routers acl middlewares": "write a service's `http.routes`: see docs/howto/site-routes.md",
    "return": "write `redirect` or `respond` in a route",
    "strip_prefix": "write `rewrite: {prefix: /}` in a route",
    "proxy_set_header header_up": "write `request_headers` in a route",
    "add_header proxy_hide_header header_down": "write `response_headers` in a route",
    "gzip brotli compress encode": "write `compression` in a route",
    "ssl ssl_certificate ssl_certificate_key": "write `tls`: see docs/reference/tls.md",
    "limit_req limit_conn": "write `balancer.limits`: see docs/reference/limits.md",
    "balance least_conn ip_hash lb_policy": (
        "write `algorithm` in a pool: see docs/reference/algorithms.md"
    ),
    "backup": "give the server `priority: 1`",
    "max_fails fail_timeout circuit_breaker": "write `breaker` in a pool",
    "client_max_body_size": "write `max_body_size`",
    "set_real_ip_from": "write `trusted_proxies`",
}


def _plain(key: str) -> str:
    return key.lower().replace("_", "").replace("-", "")


_BY_KEY = {_plain(key): remedy for keys, remedy in POINTERS.items() for key in keys.split()}


def pointer_for(key: str) -> str | None:
    """Return the remedy for an unknown key, if it is one of another proxy in any spelling."""
    return _BY_KEY.get(_plain(key))
