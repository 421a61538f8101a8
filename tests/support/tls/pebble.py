"""Pebble, Let's Encrypt's ACME server for tests. It queries one DNS server for the challenges."""

import json
import os
import ssl
import subprocess
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Self

from tests.support.clusters.sandbox import free_port
from tests.support.tls.certificates import Authority


class Pebble:
    """`with Pebble(folder, dns_port) as pebble: … pebble.url …`; its API's certificate is signed by `ca`."""

    def __init__(
        self,
        folder: Path,
        dns: tuple[str, int],
        *,
        faults: bool = False,
        mac_key: str = "",
        address: str = "127.0.0.1",
        http_port: int = 1,
    ) -> None:
        """With `faults`, it rejects nonces and delays validations. `mac_key` is that of the account `kid-1`."""
        authority = Authority(folder)
        issued = authority.issue("localhost", address)
        port = free_port()
        self.url = f"https://{address}:{port}/dir"
        self.ca = authority.file
        self._config = folder / "pebble.json"
        self._log = folder / "pebble.log"
        self._dns = dns
        self._faults = faults
        self._management = f"{address}:{free_port()}"
        config = {
            "listenAddress": f"{address}:{port}",
            "managementListenAddress": self._management,
            "certificate": str(issued.certificate),
            "privateKey": str(issued.key),
            "certificateValidityPeriod": 90 * 86_400,
            "httpPort": http_port,
            "tlsPort": 1,
        }
        if mac_key:
            config["externalAccountBindingRequired"] = True
            config["externalAccountMACKeys"] = {"kid-1": mac_key}
        self._config.write_text(json.dumps({"pebble": config}))

    def __enter__(self) -> Self:
        host, port = self._dns
        command = [
            "pebble",
            "-strict",
            "-config",
            str(self._config),
            "-dnsserver",
            f"{host}:{port}",
        ]
        with self._log.open("w") as log:
            settings = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0"}
            # else certbot fails if two of its nonces are refused in a row
            settings["PEBBLE_WFE_NONCEREJECT"] = "0"
            if self._faults:
                settings = {"PEBBLE_WFE_NONCEREJECT": "30", "PEBBLE_VA_SLEEPTIME": "3"}
            environment = {**os.environ, **settings}
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def manage(self, path: str) -> str:
        """A response of its management API, such as `/roots/0`: the root of what it issues."""
        context = ssl.create_default_context(cafile=self.ca)
        with closing(HTTPSConnection(self._management, context=context)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    @property
    def log(self) -> str:
        """What it has logged."""
        return self._log.read_text()
