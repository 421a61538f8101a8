"""Sends a JSON event to a webhook or a command, to start and stop servers or to deliver alerts.

Each call has a timeout and a limit on the size of the response. Hooks run in control, so traffic
never waits for them.
"""

import asyncio
import contextlib
import json
import os
import sys
import time
from base64 import b64encode
from pathlib import Path
from urllib.parse import unquote_to_bytes, urlsplit

import aiohttp

from gslb.common import json_documents
from gslb.common.json_documents import JsonObject
from gslb.common.outbound import proxy_for
from gslb.common.retry_after import parse_retry_after
from gslb.common.subprocesses import kill_process_group
from gslb.errors import GslbError
from gslb.http.tls.outbound import tls_context
from gslb.model import Hook

REPLY_MAX_BYTES = 1 << 20
REASON_MAX_CHARACTERS = 500  # a hook's own error message is truncated to this length
RETRY_AFTER_MAX_S = 3600.0


class HookFailed(GslbError):
    """A hook failed, or its response was invalid.

    Attributes:
        retry_after_s: The delay that it requested with Retry-After; 0 if none.
        status: The HTTP status of its response; 0 if there was none.
    """

    def __init__(self, text: str, *, retry_after_s: float = 0.0, status: int = 0) -> None:
        super().__init__(text)
        self.retry_after_s = retry_after_s
        self.status = status


async def call(
    hook: Hook,
    event: object,
    folder: Path,
    *,
    parse_response: bool = True,
) -> JsonObject:
    """Send an event to a hook.

    Args:
        hook: The webhook or command, and its timeout.
        event: The value to send as JSON. It may contain dataclasses.
        folder: The working directory of a command.
        parse_response: Whether to parse the response.

    Returns:
        The JSON object in the response; {} if the response is empty or isn't parsed.

    Raises:
        HookFailed: If the hook fails, times out, or sends an invalid response.
    """
    body = json_documents.dumps(event).encode()
    try:
        async with asyncio.timeout(hook.timeout_s):
            if hook.webhook:
                reply = await _post_webhook(hook, body)
            else:
                reply = await _run_command(hook, body, folder)
    except TimeoutError:
        raise HookFailed(f"timed out after {hook.timeout_s:g} s") from None
    if len(reply) > REPLY_MAX_BYTES:
        raise HookFailed(f"the response is larger than {REPLY_MAX_BYTES} bytes")
    if not parse_response or not reply.strip():
        return {}
    try:
        response = json.loads(reply)
    except (ValueError, RecursionError) as error:
        raise HookFailed(f"the response is not valid JSON: {error}") from error
    if not isinstance(response, dict):
        raise HookFailed("the response is not a JSON object")
    return response


def split_credentials(url: str) -> tuple[str, str]:
    """Return a URL without `user:password@`, and those in Base64 (RFC 7617), or ""."""
    parts = urlsplit(url)
    if parts.username is None:
        return url, ""
    credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    bare = parts._replace(netloc=parts.netloc.rpartition("@")[2])
    return bare.geturl(), b64encode(credentials).decode()


async def _post_webhook(hook: Hook, body: bytes) -> bytes:
    """Post `body` to the webhook, and return the body of its response."""
    headers = {"Content-Type": "application/json", "User-Agent": "gslb"}
    url, credentials = split_credentials(hook.webhook)
    if credentials:
        headers["Authorization"] = f"Basic {credentials}"
    elif hook.token:
        headers["Authorization"] = f"Bearer {hook.token}"
    try:
        tls = tls_context(hook.ca) if urlsplit(url).scheme == "https" else True
        async with (
            aiohttp.ClientSession(proxy=proxy_for(url)) as session,
            session.post(url, data=body, headers=headers, allow_redirects=False, ssl=tls) as reply,
        ):
            content = await reply.content.read(REPLY_MAX_BYTES + 1)
            while len(content) <= REPLY_MAX_BYTES:
                chunk = await reply.content.read(REPLY_MAX_BYTES)
                if not chunk:
                    break
                content += chunk
            if reply.status // 100 != 2:
                text = f"HTTP status {reply.status} {_excerpt(content)}".rstrip()
                delay_s = parse_retry_after(reply.headers.get("Retry-After", ""), time.time())
                delay_s = min(delay_s, RETRY_AFTER_MAX_S)
                raise HookFailed(text, retry_after_s=delay_s, status=reply.status)
            return content
    except aiohttp.ClientHttpProxyError as error:
        remedy = "check HTTPS_PROXY, or add the host to NO_PROXY"
        raise HookFailed(f"the proxy responds with status {error.status}: {remedy}") from None
    except aiohttp.ClientProxyConnectionError as error:
        raise HookFailed(f"can't connect to the proxy: {error}") from error
    except aiohttp.ClientConnectorError as error:
        raise HookFailed(f"can't connect: {error}") from error
    except (aiohttp.ClientResponseError, aiohttp.InvalidURL) as error:
        # Their messages have the URL, which may be a secret.
        raise HookFailed(f"no response: {type(error).__name__}") from None
    except (aiohttp.ClientError, OSError) as error:
        reason = str(error) or type(error).__name__
        raise HookFailed(f"no response: {reason}") from error


async def _run_command(hook: Hook, body: bytes, folder: Path) -> bytes:
    """Run the command with `body` as its input, and return its output.

    The directory of this interpreter comes first in PATH. If the command fails, the exception
    contains its standard error.
    """
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)))
    try:
        process = await asyncio.create_subprocess_exec(
            *hook.exec,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            cwd=folder,
            env={**os.environ, "PATH": path},
            start_new_session=True,
        )
    except OSError as error:
        raise HookFailed(f"can't run {hook.exec[0]}: {error.strerror}") from error
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        # The command may not read its input. uvloop then raises RuntimeError.
        with contextlib.suppress(ConnectionError, RuntimeError):
            process.stdin.write(body)
            await process.stdin.drain()
        process.stdin.close()
        output, errors = await asyncio.gather(
            _read_limited(process.stdout), _read_limited(process.stderr)
        )
        code = await process.wait()
    finally:
        if process.returncode is None:  # timed out, or control is shutting down
            await kill_process_group(process)
    if code:
        raise HookFailed(f"{hook.exec[0]} exited with code {code} {_excerpt(errors)}".rstrip())
    return output


async def _read_limited(stream: asyncio.StreamReader) -> bytes:
    """Return the start of a stream. The rest is discarded, so that the writer never blocks."""
    content = b""
    while data := await stream.read(65_536):
        content = (content + data)[: REPLY_MAX_BYTES + 1]
    return content


def _excerpt(content: bytes) -> str:
    return content.decode("utf-8", "replace").strip()[:REASON_MAX_CHARACTERS]
