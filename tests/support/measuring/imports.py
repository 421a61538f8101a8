"""Finds the imports that a command doesn't need if it only asks a node."""

import subprocess
import sys
from collections.abc import Container

# Each takes 10 to 200 ms, or is a sign of other imports that do.
SLOW = {
    "aiohttp",
    "asyncio",
    "cryptography",
    "dns",
    "dnslib",
    "geoip2",
    "gslb.balancer.passive_health",
    "gslb.balancer.routing",
    "gslb.config.compile",
    "gslb.config.schema",
    "gslb.config.validate",
    "gslb.control.plans",
    "gslb.edge",
    "gslb.http.tls.outbound",
    "gslb.node",
    "gslb.steering",
    "gslb.tools",
    "prometheus_client",
    "redis",
    "rich.live",
    "sqlite3",
}


def imports(*arguments: str, exit_codes: Container[int] = (0, 1)) -> set[str]:
    """Runs Python with these arguments. With `-X importtime`, it shows what imports a module.

    A lazy import is listed if it was used.
    """
    command = [sys.executable, "-X", "importtime", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode in exit_codes and "Traceback" not in done.stderr, done.stderr[-2000:]
    return {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}


def slow_imports(*arguments: str) -> set[str]:
    imported = imports(*arguments)
    assert "gslb.admin.client" in imported
    return imported & SLOW
