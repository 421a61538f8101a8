"""Finds the imports that a command doesn't need if it only asks a node."""

import subprocess
import sys

# Each takes 10 to 200 ms, or is a sign of other imports that do.
SLOW = {
    "aiohttp",
    "asyncio",
    "cryptography",
    "dns",
    "dnslib",
    "geoip2",
    "gslb.balancer.passive_health",
    "gslb.config.compile",
    "gslb.config.schema",
    "gslb.config.validate",
    "gslb.control.plans",
    "gslb.edge",
    "gslb.node",
    "gslb.steering",
    "gslb.tools",
    "prometheus_client",
    "redis",
    "sqlite3",
}


def slow_imports(*arguments: str) -> set[str]:
    """Runs Python with these arguments. With `-X importtime`, it shows what imports a module."""
    command = [sys.executable, "-X", "importtime", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode in {0, 1} and "Traceback" not in done.stderr, done.stderr[-2000:]
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "gslb.admin.client" in imported
    return imported & SLOW
