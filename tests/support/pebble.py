"""Pebble, Let's Encrypt's ACME server for tests. It queries one DNS server for the challenges."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Self

from tests.support.certificates import Authority
from tests.support.sandbox import free_port


class Pebble:
    """`with Pebble(folder, dns_port) as pebble: … pebble.url …`; its API's certificate is signed by `ca`."""

    def __init__(self, folder: Path, dns: tuple[str, int]) -> None:
        authority = Authority(folder)
        issued = authority.issue("localhost", "127.0.0.1")
        port = free_port()
        self.url = f"https://127.0.0.1:{port}/dir"
        self.ca = authority.file
        self._config = folder / "pebble.json"
        self._log = folder / "pebble.log"
        self._dns = dns
        config = {
            "listenAddress": f"127.0.0.1:{port}",
            "managementListenAddress": f"127.0.0.1:{free_port()}",
            "certificate": str(issued.certificate),
            "privateKey": str(issued.key),
            "httpPort": 1,
            "tlsPort": 1,
        }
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
            environment = {**os.environ, **settings}
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    @property
    def log(self) -> str:
        """What it has logged."""
        return self._log.read_text()
