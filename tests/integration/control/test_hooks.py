"""Calls of real commands and webhooks, and their failures."""

import asyncio
import json
import ssl
import sys
import time
from dataclasses import replace
from email.utils import formatdate
from pathlib import Path

import pytest
from aiohttp import ClientSession, web

from gslb.control.hooks import REPLY_MAX_BYTES, RETRY_AFTER_MAX_S, HookFailed, call
from gslb.model import Hook
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import QUICK
from tests.support.services.webhook import Webhook
from tests.support.tls.certificates import Authority

EVENT = {"action": "up", "count": 2, "pool": "web"}


def command(text, timeout_s=60.0):
    return Hook(exec=(sys.executable, "-c", text), timeout_s=timeout_s)


async def test_a_command_gets_the_event_and_answers(tmp_path):
    text = (
        "import json, os, sys; print(json.dumps({'got': json.load(sys.stdin), 'at': os.getcwd()}))"
    )
    assert await call(command(text), EVENT, tmp_path) == {"got": EVENT, "at": str(tmp_path)}


async def test_a_command_may_say_nothing_and_need_not_read(tmp_path):
    assert await call(command("pass"), {"pad": "x" * 200_000}, tmp_path) == {}


async def test_a_command_is_looked_for_beside_the_interpreter_first(tmp_path):
    name = Path(sys.executable).name
    driver = Hook(exec=(name, "-c", "import sys, json; print(json.dumps({'it': sys.prefix}))"))
    assert await call(driver, EVENT, tmp_path) == {"it": sys.prefix}


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("import sys; sys.exit('no quota')", "exited with code 1 no quota"),
        ("print('[1]')", "not a JSON object"),
        ("print('{')", "not valid JSON"),
        (f"print('x' * {REPLY_MAX_BYTES + 10})", "larger than"),
    ],
)
async def test_a_command_that_fails_says_why(tmp_path, text, reason):
    with pytest.raises(HookFailed, match=reason):
        await call(command(text), EVENT, tmp_path)


async def test_missing_command_fails_the_call(tmp_path):
    with pytest.raises(HookFailed, match="can't run /nowhere"):
        await call(Hook(exec=("/nowhere",)), EVENT, tmp_path)


def alive(pid):
    """Runs, and isn't a zombie."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except FileNotFoundError:
        return False


async def test_a_command_that_takes_too_long_is_killed_with_its_children(tmp_path):
    driver = Hook(exec=("sh", "-c", "sleep 900 & echo $! >new; mv new pid; wait"), timeout_s=8.0)
    calling = asyncio.create_task(call(driver, EVENT, tmp_path))
    await until((tmp_path / "pid").exists)
    asyncio.get_running_loop().speed = QUICK
    with pytest.raises(HookFailed, match="timed out after"):
        await calling
    await until(lambda: not alive(int((tmp_path / "pid").read_text())))


# Webhooks


@pytest.fixture
async def hook():
    async with Webhook(path="/scale?a=b").in_loop() as webhook:
        yield webhook


async def test_credentials_in_the_url_are_sent_as_basic_authentication(hook, tmp_path):
    await call(Hook(webhook=hook.url.replace("//", "//test:123%C2%A3@")), EVENT, tmp_path)
    path, fields, _ = hook.received[0]
    assert (path, fields["Authorization"]) == ("/scale?a=b", "Basic dGVzdDoxMjPCow==")  # RFC 7617


async def test_a_webhook_gets_the_event_and_the_token(hook, tmp_path):
    hook.status, hook.text = 202, json.dumps({"servers": []})
    assert await call(Hook(webhook=hook.url, token="s3cret"), EVENT, tmp_path) == {"servers": []}
    path, fields, body = hook.received[0]
    assert (path, body, fields["Authorization"]) == ("/scale?a=b", EVENT, "Bearer s3cret")


@pytest.mark.parametrize(
    ("status", "text", "fields", "delay_s", "reason"),
    [
        (500, "out of machines", {}, 0.0, "HTTP status 500 out of machines"),
        (307, "", {"Location": "/other"}, 0.0, "HTTP status 307"),
        (200, "<html>", {}, 0.0, "not valid JSON"),
        (200, "x" * (REPLY_MAX_BYTES + 1), {}, 0.0, "larger than"),
        (200, "", {}, 5.0, "timed out after 1 s"),
    ],
)
@pytest.mark.quick_clock
async def test_a_webhook_that_fails_says_why(hook, tmp_path, status, text, fields, delay_s, reason):
    hook.status, hook.text, hook.headers, hook.delay_s = status, text, fields, delay_s
    with pytest.raises(HookFailed, match=reason):
        await call(Hook(webhook=hook.url, timeout_s=1.0), EVENT, tmp_path)
    assert len(hook.received) == 1


async def test_a_webhook_with_a_certificate_of_a_private_authority(tmp_path):
    authority = Authority(tmp_path / "keys")
    issued = authority.issue("127.0.0.1")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(issued.certificate, issued.key)

    async def take(request):
        return web.json_response({"got": await request.json()})

    server = await asyncio.get_running_loop().create_server(
        web.Server(take), "127.0.0.1", 0, ssl=context
    )
    async with server:
        driver = Hook(webhook=f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}/")
        assert await call(replace(driver, ca=str(authority.file)), EVENT, tmp_path) == {
            "got": EVENT
        }
        with pytest.raises(HookFailed, match="unable to get local issuer certificate"):
            await call(driver, EVENT, tmp_path)
        with pytest.raises(HookFailed, match="No such file"):
            await call(replace(driver, ca="/nowhere.pem"), EVENT, tmp_path)


async def test_refused_connection_fails_the_call(tmp_path):
    with pytest.raises(HookFailed, match="can't connect"):
        await call(Hook(webhook="http://127.0.0.1:1/"), EVENT, tmp_path)


def test_the_token_is_not_shown():
    assert "s3cret" not in repr(Hook(token="s3cret"))


async def test_a_killed_command_leaves_no_pipe_open_even_if_a_descendant_survives(tmp_path):
    """If a pipe stays open, closing the event loop fails this test with a ResourceWarning."""
    driver = command(
        "import os, time\n"
        "if os.fork() == 0:\n"
        "    os.setsid()\n"
        "    open('pid', 'w').close()\n"
        "    time.sleep(5)\n"
        "else:\n"
        "    time.sleep(900)\n",
        timeout_s=900,
    )
    calling = asyncio.create_task(call(driver, EVENT, tmp_path))
    await until((tmp_path / "pid").exists)
    calling.cancel()
    await asyncio.wait([calling])
    assert calling.cancelled()


async def test_an_error_without_a_message_is_named_by_its_type(tmp_path, monkeypatch):
    def reset(*_, **__):
        raise ConnectionResetError

    monkeypatch.setattr(ClientSession, "post", reset)
    with pytest.raises(HookFailed, match=r": ConnectionResetError$"):
        await call(Hook(webhook="http://127.0.0.1:1/"), EVENT, tmp_path)


async def test_retry_after_is_a_number_or_a_date(tmp_path):
    delays_s = {
        "120": 120,
        "9" * 400: RETRY_AFTER_MAX_S,
        formatdate(time.time() + 86_400, usegmt=True): RETRY_AFTER_MAX_S,
        formatdate(0, usegmt=True): 0,
        "-5": 0,
        "soon": 0,
    }
    async with Webhook(status=429).in_loop() as webhook:
        for webhook.headers["Retry-After"], delay_s in delays_s.items():
            with pytest.raises(HookFailed) as caught:
                await call(Hook(webhook=webhook.url), EVENT, tmp_path)
            assert (caught.value.status, caught.value.retry_after_s) == (429, delay_s)
