"""Lists and watches objects at a Kubernetes API server, with the credentials of a service account.

ARCHITECTURE.md explains why this uses no client library.

Throttling follows client-go. `Retry-After` is a number of seconds (`retryAfterSeconds` in
rest/request.go). A watch can also end with an ERROR event whose Status has the code 429, and then
continues from its last version (`Reflector.watch` in tools/cache/reflector.go).
"""

import asyncio
import contextlib
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import aiohttp
from aiohttp.http import HttpProcessingError

from gslb import __version__
from gslb.common.json_documents import JsonObject
from gslb.errors import KubernetesError
from gslb.http.tls.outbound import tls_context
from gslb.kubernetes.documents import parse_document
from gslb.kubernetes.protobuf_events import LENGTH_BYTES, METADATA_TYPE, namespace_of
from gslb.model.units import host_port

ACCOUNT_DIRECTORY = "/var/run/secrets/kubernetes.io/serviceaccount"
CONNECT_S = 3.0
# The server ends each watch after WATCH_S, so a longer silence means that it is frozen or cut off.
# It also checks the rights only when a watch begins.
WATCH_S = 10
SILENCE_MAX_S = WATCH_S + 5.0
EXPENSIVE_EVENT_S = 0.01  # of CPU time; an ordinary one takes 0.0002 s
PAUSE_MAX_S = 5.0  # after such an event; a pause of the machine may appear as CPU time
PAGE_OBJECTS = 250
# Unless a page has only one object. Parsed, it may be 25 times as large, and no other task runs then.
PAGE_BYTES_MAX = 2 << 20
# Kubernetes accepts objects of up to 3 MiB, and writes a character such as "<" as six bytes.
OBJECT_BYTES_MAX = 20 << 20
MESSAGE_BYTES_MAX = 4096
# A busy server responds with the status 429. Giving up would discard all earlier pages of a list.
THROTTLED_RETRIES = 5
THROTTLED_RETRY_S = 1.0  # if it doesn't say how long to wait
THROTTLED_MAX_S = 32.0  # for all retries of a request; then the objects count as outdated
RETRY_AFTER_MAX_S = 60.0


class ApiServerError(KubernetesError):
    """An error that the API server has sent. `retry_after_s` is the pause that it asks for, or 0."""

    def __init__(self, message: str, status: int, retry_after: str) -> None:
        super().__init__(message, status)
        seconds = float(retry_after) if retry_after.isdecimal() else 0.0
        self.retry_after_s = min(seconds, RETRY_AFTER_MAX_S)


class _Retries:
    """The limit for the retries of one request that is throttled."""

    def __init__(self) -> None:
        self._pauses_s: list[float] = []

    async def wait(self, refusal: ApiServerError) -> None:
        """Wait until the request may be repeated, or else raise `refusal`."""
        self._pauses_s.append(refusal.retry_after_s or THROTTLED_RETRY_S)
        is_over = len(self._pauses_s) > THROTTLED_RETRIES or sum(self._pauses_s) > THROTTLED_MAX_S
        if is_over or refusal.status != HTTPStatus.TOO_MANY_REQUESTS:
            raise refusal
        await asyncio.sleep(self._pauses_s[-1])


class WatchResult(NamedTuple):
    """The version after a watch's changes, and the CPU time that they took, by namespace."""

    version: str
    cpu_s: dict[str, float]


class KubernetesClient:
    """The API server that the environment names, as it does in every pod. Call `close` at the end.

    Attributes:
        authority: The CA certificates that were used last, as PEM.

    Raises:
        KubernetesError: If the environment names none.
    """

    def __init__(self) -> None:
        host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
        port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
        if not host or not port.isdecimal():
            raise KubernetesError(
                "no Kubernetes API server is known: outside a pod, set KUBERNETES_SERVICE_HOST, "
                "KUBERNETES_SERVICE_PORT and GSLB_SERVICE_ACCOUNT (see docs/howto/kubernetes.md)"
            )
        self._url = f"https://{host_port(host, int(port))}"
        self._account = Path(os.environ.get("GSLB_SERVICE_ACCOUNT", ACCOUNT_DIRECTORY))
        self.authority = ""
        self._token = ""  # the last one, for a file that is empty while it is written
        self._session = aiohttp.ClientSession(
            timeout=aiohttp.ClientTimeout(connect=CONNECT_S, sock_read=SILENCE_MAX_S),
            headers={"User-Agent": f"gslb/{__version__}"},
        )

    async def close(self) -> None:
        await self._session.close()

    async def list(
        self, path: str, selectors: Mapping[str, str], on_object: Callable[[JsonObject], None]
    ) -> str:
        """Pass each object on, and return the version of the list.

        `selectors` may have a `labelSelector` and a `fieldSelector`.

        Raises:
            KubernetesError: The list is incomplete.
        """
        page_objects = PAGE_OBJECTS
        position = ""
        while True:
            query = {**selectors, "limit": str(page_objects), "continue": position}
            async with self._get(path, query, _Retries()) as response:
                size_max = PAGE_BYTES_MAX if page_objects > 1 else OBJECT_BYTES_MAX
                body = await _read(response, size_max)
                if len(body) > size_max and page_objects > 1:
                    page_objects = max(1, page_objects // 4)
                    continue
                if len(body) < PAGE_BYTES_MAX // 4:
                    page_objects = min(2 * page_objects, PAGE_OBJECTS)
                page = parse_document(body)
                for item in page.pop("items") or ():
                    on_object(item)
                position = page["metadata"].get("continue")
                if not position:
                    return str(page["metadata"]["resourceVersion"])

    async def watch(
        self,
        path: str,
        selectors: Mapping[str, str],
        version: str,
        on_event: Callable[[str, JsonObject], None],
        *,
        is_paced: bool = False,
    ) -> WatchResult:
        """Pass the changes after `version` on for WATCH_S.

        With `is_paced`, it pauses after an expensive change for as long as that took. Other watches
        read only one chunk in each turn of the event loop, so they need many turns in between.

        Raises:
            KubernetesError: With the status 410 if the server has forgotten `version`.
        """
        query = {
            **selectors,
            "watch": "true",
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(WATCH_S),
        }
        cpu_s: dict[str, float] = defaultdict(float)
        retries = _Retries()
        while True:
            async with self._get(path, {**query, "resourceVersion": version}, retries) as response:
                while line := await _next_event(response):
                    started_at = time.thread_time()
                    event = parse_document(line)
                    item = event["object"]
                    if event["type"] == "ERROR":  # the response has begun with the status 200
                        pause = str(item.get("details", {}).get("retryAfterSeconds", ""))
                        refusal = self._refusal(path, item["code"], item.get("message", ""), pause)
                        break
                    version = item["metadata"]["resourceVersion"]
                    if event["type"] == "BOOKMARK":
                        continue
                    on_event(event["type"], item)

                    used_s = time.thread_time() - started_at
                    cpu_s[item["metadata"]["namespace"]] += used_s
                    if is_paced and used_s >= EXPENSIVE_EVENT_S:
                        await asyncio.sleep(min(used_s, PAUSE_MAX_S))
                else:
                    return WatchResult(version, cpu_s)
            await retries.wait(refusal)

    async def next_namespace(self, path: str, selectors: Mapping[str, str], version: str) -> str:
        """Return the namespace of the first change after `version`, or "". Raises KubernetesError.

        Unlike `watch`, this also works for an object that the server can't send as JSON.
        """
        query = {**selectors, "watch": "true", "resourceVersion": version, "timeoutSeconds": "1"}
        async with self._get(path, query, _Retries(), METADATA_TYPE) as response:
            try:
                size = int.from_bytes(await response.content.readexactly(LENGTH_BYTES), "big")
                return namespace_of(await response.content.readexactly(min(size, OBJECT_BYTES_MAX)))
            except EOFError:
                return ""

    @contextlib.asynccontextmanager
    async def _get(
        self,
        path: str,
        query: Mapping[str, str],
        retries: _Retries,
        media_type: str = "application/json",
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request. Any failure, also while its body is parsed, is a KubernetesError."""
        url = self._url + path
        try:
            while True:
                async with await self._send(url, query, media_type) as response:
                    if response.status == HTTPStatus.OK:
                        yield response
                        return
                    pause = response.headers.get("Retry-After", "")
                    refusal = self._refusal(path, response.status, await _message(response), pause)
                await retries.wait(refusal)
        except TimeoutError:
            raise KubernetesError(f"{url}: the API server doesn't respond") from None
        except (aiohttp.ClientError, HttpProcessingError, OSError) as error:
            raise KubernetesError(f"{url}: {error}") from None
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise KubernetesError(f"{url}: invalid response: {error}") from None

    async def _send(
        self, url: str, query: Mapping[str, str], media_type: str
    ) -> aiohttp.ClientResponse:
        # The kubelet replaces the CA and the token while the pod runs.
        tls = tls_context(str(self._account / "ca.crt"))
        self.authority = (self._account / "ca.crt").read_text("latin-1")
        self._token = (self._account / "token").read_text().strip() or self._token
        headers = {"Authorization": f"Bearer {self._token}", "Accept": media_type}
        return await self._session.get(
            url, params=query, headers=headers, ssl=tls, allow_redirects=False
        )

    def _refusal(self, path: str, status: int, message: str, retry_after: str) -> ApiServerError:
        if status == HTTPStatus.FORBIDDEN:
            message = "allow the service account to list and watch these objects: see docs/howto/kubernetes.md"
        return ApiServerError(f"{self._url}{path}: status {status}: {message}", status, retry_after)


async def _read(response: aiohttp.ClientResponse, size_max: int) -> bytearray:
    """Read a body, but stop as soon as it exceeds `size_max`."""
    body = bytearray()
    while len(body) <= size_max and (chunk := await response.content.readany()):
        body += chunk
    return body


async def _next_event(response: aiohttp.ClientResponse) -> bytes:
    """Read one line of a watch, or no bytes at its end, which a proxy may cause at any time."""
    try:
        return await response.content.readline(max_line_length=OBJECT_BYTES_MAX)
    except aiohttp.ClientPayloadError:
        return b""


async def _message(response: aiohttp.ClientResponse) -> str:
    """Return the server's explanation of an error."""
    try:
        return str(parse_document(await _read(response, MESSAGE_BYTES_MAX))["message"])
    except ValueError, KeyError, TypeError:
        return response.reason or ""
