"""The password checker, with its real child process."""

import asyncio
import logging
import os
import signal
import subprocess
from pathlib import Path

import pytest

from gslb.balancer.proxy.auth import passwords
from gslb.balancer.proxy.auth.hasher import Hasher, HashResult
from gslb.balancer.proxy.auth.passwords import PasswordChecker, PasswordWait, Verdict
from gslb.common.limit_log import LimitLog
from gslb.model import BasicAuth
from gslb.model.passwords import parse_users
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.passwords import authorization, bcrypt_line, sha1_line

AUTH = BasicAuth("/etc/gslb/htpasswd")
ADA = sha1_line("ada", "secret")
BOB = sha1_line("bob", "hunter2")


def client(number: int) -> bytes:
    return (0x0A000000 + number).to_bytes(4)


def children() -> set[int]:
    return {*map(int, Path(f"/proc/self/task/{os.getpid()}/children").read_text().split())}


class Site:
    """A checker, with a future for each request."""

    def __init__(self) -> None:
        self.checker = PasswordChecker(LimitLog(), now_s)
        self.write(ADA + BOB)

    def write(self, data: bytes) -> None:
        users, bad_lines = parse_users(data)
        assert not bad_lines
        self.checker.set_users({AUTH.file: users})

    def send(self, value: bytes, sender: int = 0) -> asyncio.Future[Verdict]:
        future = asyncio.get_running_loop().create_future()
        result = self.checker.check(AUTH, value, client(sender), future.set_result)
        if isinstance(result, Verdict):
            future.set_result(result)
        return future

    def log_in(self, name, password, sender: int = 0) -> asyncio.Future[Verdict]:
        return self.send(authorization(name, password), sender)


@pytest.fixture
async def site():
    others = children()
    site = Site()
    yield site
    site.checker.close()
    await until(lambda: children() <= others, what="the end of the hashing process")


@pytest.fixture
def hashes(monkeypatch) -> list[bytes]:
    """The hashes that were computed. Each is charged with 0.1 s, like bcrypt with a cost of 10."""
    seen = []
    verify = Hasher.verify

    async def charged(self, password, hashed):
        seen.append(hashed)
        return HashResult((await verify(self, password, hashed)).matches, 0.1)

    monkeypatch.setattr(Hasher, "verify", charged)
    return seen


def output_of(*command: str | bytes, password: bytes) -> bytes:
    return subprocess.run(command, input=password, capture_output=True, check=True).stdout


@pytest.mark.needs("htpasswd", "openssl")
async def test_the_hashes_of_htpasswd_and_openssl_are_verified(site):
    secrets = (b"secret", "pä:ß wört€".encode(), "päß".encode("latin-1"), b"x" * 71 + b"yz" * 90)
    users = []
    for password in secrets:
        for options in ("-B", "-B -C 4", "-m", "-2", "-5", "-5 -r 1000", "-s"):
            name = f"zoë{len(users)}".encode()
            line = output_of("htpasswd", "-ni", *options.split(), name, password=password)
            users.append((name, password, line))
        for option in ("-1", "-apr1", "-5", "-6"):
            name = f"zoë{len(users)}".encode()
            hashed = output_of("openssl", "passwd", option, "-stdin", password=password)
            users.append((name, password, b"%s:%s" % (name, hashed)))
    site.write(b"".join(line for _, _, line in users))

    for name, password, line in users:
        assert await site.log_in(name, password) is Verdict.ADMITTED, line
        assert await site.log_in(name, b"!" + password[1:]) is Verdict.WRONG, line


async def test_parallel_first_requests_cost_one_hash_and_later_ones_none(site, hashes):
    first = [site.log_in("ada", "secret") for _ in range(50)]
    assert set(await asyncio.gather(*first)) == {Verdict.ADMITTED}
    assert site.log_in("ada", "secret").result() is Verdict.ADMITTED
    assert await site.log_in("ada", "outdated") is Verdict.WRONG
    assert site.log_in("ada", "outdated").result() is Verdict.WRONG
    assert len(hashes) == 2


async def test_another_client_cannot_try_passwords_against_a_remembered_login(site):
    await site.log_in("ada", "secret")
    right, wrong = site.log_in("ada", "secret", 1), site.log_in("ada", "guess", 1)
    assert not right.done()
    assert not wrong.done()
    assert await asyncio.gather(right, wrong) == [Verdict.ADMITTED, Verdict.WRONG]


async def test_a_removal_or_a_new_password_ends_a_remembered_login(site):
    assert await site.log_in("ada", "secret") is Verdict.ADMITTED
    assert await site.log_in("bob", "hunter2") is Verdict.ADMITTED
    assert await site.log_in("bob", "new") is Verdict.WRONG
    site.write(sha1_line("bob", "new"))
    assert await site.log_in("ada", "secret") is Verdict.WRONG
    assert await site.log_in("bob", "hunter2") is Verdict.WRONG
    assert await site.log_in("bob", "new") is Verdict.ADMITTED

    site.write(ADA + BOB)
    assert site.log_in("ada", "secret").result() is Verdict.ADMITTED
    waiting = site.log_in("ada", "secret", 1)
    site.write(BOB)
    assert await waiting is Verdict.WRONG


async def test_an_unknown_user_costs_the_hash_of_a_real_one_and_is_never_admitted(site, hashes):
    lines = bcrypt_line("ada", "secret") + sha1_line("bob", "secret")
    site.write(lines)
    for number in range(16):
        assert await site.log_in("eve", "secret", number) is Verdict.WRONG
    assert len(hashes) == 16
    assert len(set(hashes)) == 1
    assert hashes[0] in lines


async def test_what_needs_no_hash_is_answered_at_once(site):
    token = authorization("ada", "secret").split()[1]
    malformed = (b"", b"Basic", b"Basic !", b"Basic YWRh", b"Basic Y", b"Bearer " + token)
    refused = (authorization("ada", "secret\0"), authorization("ada", "x" * 257))
    for value in (*malformed, *refused, b"Basic %s, Basic %s" % (token, token)):
        assert site.send(value).result() is Verdict.WRONG
    site.write(b"# nobody\n")
    assert site.log_in("ada", "secret").result() is Verdict.WRONG
    site.checker.set_users({})
    assert site.log_in("ada", "secret").result() is Verdict.UNAVAILABLE


async def test_the_scheme_may_have_any_case_and_the_padding_may_be_missing(site):
    value = authorization("ada", "secret").replace(b"Basic", b"bAsIc  ").rstrip(b"=")
    assert await site.send(value) is Verdict.ADMITTED


async def test_a_cancelled_wait_gets_no_verdict_and_costs_no_hash(site, hashes):
    verdicts = []
    waits = [
        site.checker.check(AUTH, authorization("ada", password), client(0), verdicts.append)
        for password in ("gone", "secret")
    ]
    staying = site.log_in("ada", "secret")
    for wait in waits * 2:
        assert isinstance(wait, PasswordWait)
        wait.cancel()
    assert await staying is Verdict.ADMITTED
    assert not verdicts
    assert len(hashes) == 1


async def test_guessing_gets_only_its_share_and_keeps_no_user_out(
    site, hashes, caplog, monkeypatch
):
    monkeypatch.setattr(passwords, "WAITING_MAX", 1024)
    await site.log_in("ada", "secret")
    began = now_s()
    with caplog.at_level(logging.WARNING):
        guesses = [site.log_in(f"name {n}", "guess", 1 + n % 200) for n in range(3000)]
    assert guesses[-1].result() is Verdict.BUSY
    (record,) = caplog.records
    assert record.limit == "password_queue"
    assert record.client.startswith("10.0.0.")

    await until(lambda: len(hashes) > 23)
    allowed_s = (now_s() - began + passwords.GUESSING_BURST_S) * passwords.GUESSING_SHARE
    assert (len(hashes) - 3) * 0.1 <= allowed_s
    assert site.log_in("ada", "secret").result() is Verdict.ADMITTED


async def test_a_first_login_overtakes_the_guessers(site, hashes):
    for number in range(3000):
        site.log_in(f"name {number}", "guess", number % 200)
    assert await site.log_in("bob", "hunter2", 501) is Verdict.ADMITTED
    assert len(hashes) <= 3


async def test_a_guesser_with_a_whole_ipv6_site_counts_as_one(site, hashes):
    login = site.log_in("bob", "hunter2")
    for number in range(200):
        network = bytes.fromhex("20010db80001") + number.to_bytes(2)
        site.checker.check(AUTH, authorization("ada", "guess"), network, lambda _: None)
    assert await login is Verdict.ADMITTED
    assert len(hashes) <= 3


async def test_a_user_overtakes_a_guesser_behind_the_same_address(site, hashes):
    for number in range(3000):
        site.log_in("ada", f"guess {number}")
    assert await site.log_in("bob", "hunter2") is Verdict.ADMITTED
    assert len(hashes) <= passwords.WAITING_PER_NAME_MAX + 1


async def test_a_whole_company_can_log_in_at_once_from_one_address(site, hashes):
    names = [f"user{number}" for number in range(3000)]
    site.write(b"".join(sha1_line(name, name) for name in names))
    verdicts = await asyncio.gather(*(site.log_in(name, name) for name in names))
    assert set(verdicts) == {Verdict.ADMITTED}
    assert len(hashes) == 3000


async def test_a_right_password_waits_for_as_long_as_it_takes(site, hashes, monkeypatch):
    monkeypatch.setattr(passwords, "GUESSING_SHARE", 0.001)  # the next hash is due in 90 s
    assert await site.log_in("ada", "guess") is Verdict.WRONG
    loop = asyncio.get_running_loop()
    login = site.log_in("bob", "hunter2", 1)
    later_s = loop.time() + 100
    monkeypatch.setattr(loop, "time", lambda: later_s)
    assert await login is Verdict.ADMITTED


@pytest.mark.slow
@pytest.mark.timed
async def test_the_highest_cost_is_verified_in_time(site):
    # The password is "secret". Making the hash would double the time of this test.
    site.write(b"ada:$2y$14$HPdgD20cqJAdSHd6armpgudC8GiYwA6G6aHqSmOBR5HSAp9EobBsq")
    assert await site.log_in("ada", "secret") is Verdict.ADMITTED


async def test_a_killed_process_is_replaced(site):
    others = children()
    await site.log_in("ada", "secret")
    (process,) = children() - others
    os.kill(process, signal.SIGKILL)
    await until(lambda: process not in children())
    assert await site.log_in("bob", "hunter2") is Verdict.ADMITTED


async def test_a_process_that_dies_during_a_hash_admits_nobody(site, hashes, failures):
    others = children()
    await site.log_in("ada", "secret")
    (process,) = children() - others
    os.kill(process, signal.SIGSTOP)
    login = site.log_in("bob", "hunter2")
    await until(lambda: len(hashes) == 2)
    os.kill(process, signal.SIGKILL)
    assert await login is Verdict.UNAVAILABLE
    assert await site.log_in("bob", "hunter2") is Verdict.ADMITTED
    assert failures.pop()
