"""The policy for proxies on connections to other services, such as webhooks and ACME servers.

Each library has its own defaults, and they change between versions. So the libraries get their
proxy from here. docs/reference/tls.md#outbound-connections has the rules.
"""

import ipaddress
import os
from contextlib import suppress
from urllib.parse import urlsplit

from gslb.model.units import port_of


def proxy_for(url: str) -> str | None:
    """Return the proxy that the environment names for an HTTP or HTTPS URL, if any.

    Raises:
        OSError: The variable is invalid.
    """
    target = urlsplit(url)
    variable = f"{target.scheme}_proxy"
    proxy = _variable(variable)
    port = port_of(target)
    # A proxy would connect to its own loopback interface.
    exempt = ["localhost", "127.0.0.0/8", "::1", *_variable("no_proxy").replace(",", " ").split()]
    if not proxy or any(_matches(pattern, target.hostname or "", port) for pattern in exempt):
        return None

    with suppress(ValueError):
        parts = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0:
            return f"{parts.scheme}://{parts.netloc}"
    # The libraries would show the value, with its password.
    raise OSError(f"{variable.upper()} is invalid: write it as http://proxy.example.com:3128")


def _variable(name: str) -> str:
    return os.environ.get(name, os.environ.get(name.upper(), ""))


def _matches(pattern: str, host: str, port: int) -> bool:
    """Return whether an entry of NO_PROXY covers a server. urllib doesn't support networks."""
    with suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(pattern, strict=False)
    domain = pattern.lower().removesuffix(f":{port}").strip("*.[]")
    return pattern == "*" or f".{host.rstrip('.')}".endswith(f".{domain}")
