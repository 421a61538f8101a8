"""A real `redis-server` on loopback for tests: it starts empty, and a test can stop, freeze and restart it."""

import shutil
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from types import TracebackType
from typing import Self

from redis import Redis

from gslb.store.signatures import Signer
from tests.support.clusters.sandbox import free_port

SIGNER = Signer("test", ["a key of the tests: thirty-two characters"])
START_S = 60.0  # a busy machine


class RedisServer:
    """`with RedisServer() as server: … server.url …`"""

    def __init__(self, *options: str, password: str = "") -> None:
        """`options` as on the command line of redis-server."""
        self.password = password
        self._options = options
        self._folder = Path(tempfile.mkdtemp(prefix="gslb-redis-"))
        self._process: subprocess.Popen[bytes] | None = None
        self.port = 0

    def __enter__(self) -> Self:
        # no ephemeral one, which another socket could get while Redis is stopped
        self.port = free_port()
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()
        shutil.rmtree(self._folder, ignore_errors=True)

    @property
    def url(self) -> str:
        secret = f":{self.password}@" if self.password else ""
        return f"redis://{secret}127.0.0.1:{self.port}/0"

    @property
    def unix_url(self) -> str:
        return f"unix://{self._folder}/redis.sock"

    def start(self) -> None:
        """Starts it, empty; after `stop` on the same port."""
        assert self._started(), self._log()

    def stop(self) -> None:
        """Kills it."""
        if self._process is not None:
            self._process.send_signal(signal.SIGCONT)
            self._process.kill()
            self._process.wait()
            self._process = None

    def pause(self) -> None:
        """Freezes it: the kernel still accepts connections, but nothing answers."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)

    def ask(self, *args: str) -> str:
        """The answer to a command, as `redis-cli` prints it. Tests poll with this, so it starts no process."""
        with Redis.from_url(self.url, socket_timeout=START_S) as client:
            client.response_callbacks.clear()
            answer = client.execute_command(*args)
        lines = answer if isinstance(answer, list) else [] if answer is None else [answer]
        return "\n".join(
            line.decode() if isinstance(line, bytes) else str(line) for line in lines
        ).strip()

    def _log(self) -> str:
        path = self._folder / "log"
        return path.read_text()[-500:] if path.exists() else "no log"

    def _started(self) -> bool:
        command = [
            "redis-server",
            "--bind",
            "127.0.0.1",
            "--port",
            str(self.port),
            "--dir",
            str(self._folder),
            "--unixsocket",
            str(self._folder / "redis.sock"),
            "--save",
            "",
            "--appendonly",
            "no",
            "--logfile",
            str(self._folder / "log"),
            *self._options,
        ]
        if self.password:
            command += ["--requirepass", self.password]
        # Linux shares the processors among sessions, and each node has one: in pytest's, Redis would starve first.
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, start_new_session=True
        )
        deadline = time.monotonic() + START_S
        while self._process.poll() is None and time.monotonic() < deadline:
            try:
                with socket.create_connection(("127.0.0.1", self.port), 0.2) as sock:
                    sock.settimeout(0.5)
                    sock.sendall(b"PING\r\n")
                    if sock.recv(64)[:5] in {b"+PONG", b"-NOAU"}:
                        return True
            except OSError:
                time.sleep(0.01)
        self.stop()
        return False
