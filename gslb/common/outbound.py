"""The policy for TLS and proxies on connections to other services, such as webhooks and Redis.

Each library has its own defaults for both, and they change between versions. So the libraries get
their TLS context and their proxy from here. docs/reference/tls.md#outbound-connections has the rules.
"""

from __future__ import annotations

import ipaddress
import os
import ssl
from contextlib import suppress
from functools import lru_cache
from urllib.parse import urlsplit

from gslb.common.file_stamp import file_stamp
from gslb.model.units import port_of

CONTEXTS_MAX = 32  # in the cache


def new_client_context() -> ssl.SSLContext:
    """Return a context that verifies the server, and trusts no CA yet.

    `ssl.create_default_context` is unsuitable: since Python 3.13, it refuses a CA without the key
    usage extension, which is what `openssl req -x509` creates.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Without this flag, OpenSSL trusts an intermediate certificate only together with its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def tls_context(
    ca: str | None,
    certificate: str | None = None,
    key: str | None = None,
    *,
    verify: bool = True,
    check_hostname: bool = True,
) -> ssl.SSLContext:
    """Return a shared context with the current contents of these PEM files.

    Args:
        ca: The CAs to trust in place of the system's.
        certificate: The client certificate.
        key: Its private key, unless that is in the same file.
        verify: Whether to verify the server's certificate at all.
        check_hostname: Whether that certificate must have the server's name.

    Raises:
        OSError: A file can't be used.
    """
    files = ca or ssl.get_default_verify_paths().cafile, certificate, key
    stamps = tuple(file_stamp(file) for file in files if file)
    return _load_context(ca, certificate, key, stamps, verify=verify, check_hostname=check_hostname)


# Loading the system's CAs blocks the event loop for too long to do it for every connection.
@lru_cache(CONTEXTS_MAX)
def _load_context(
    ca: str | None,
    certificate: str | None,
    key: str | None,
    _stamps: object,
    *,
    verify: bool,
    check_hostname: bool,
) -> ssl.SSLContext:
    context = new_client_context()
    context.check_hostname = verify and check_hostname
    context.verify_mode = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    try:
        if ca:
            context.load_verify_locations(ca)
        else:
            context.load_default_certs()
    except OSError as error:
        raise OSError(f"can't load the CAs in {ca}: {error.strerror}") from None
    if certificate:
        try:
            # Without a password, OpenSSL would prompt for that of an encrypted key.
            context.load_cert_chain(certificate, key, password="")
        except OSError as error:
            raise OSError(f"can't load {certificate} or its key: {error.strerror}") from None
    return context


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
