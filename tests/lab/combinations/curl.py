"""The command lines of curl, which plays the clients."""

from __future__ import annotations

from typing import Any

from tests.lab.combinations.settings import Site


def curl_command(site: Site) -> list[str]:
    """It has a client certificate, for listeners that ask for one."""
    return [
        *("curl", "--no-progress-meter", "--noproxy", "*", "--max-time", "60"),
        *("--cacert", str(site.authority.file)),
        *("--cert", str(site.of_all.certificate), "--key", str(site.of_all.key)),
    ]


def options_for(listener: dict[str, Any]) -> list[str]:
    address = listener["address"]
    options = (
        ["--unix-socket", address[5:]]
        if address.startswith("unix:")
        else ["--connect-to", f"::{address}"]
    )
    if "proxy_protocol" in listener:
        options.append("--haproxy-protocol")
    if listener.get("http2") and "tls" not in listener:
        options.append("--http2-prior-knowledge")
    return options
