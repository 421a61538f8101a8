"""The format of htpasswd files."""

import pytest

from gslb.model.passwords import parse_users
from tests.support.proxy.passwords import sha1_line

ADA = sha1_line("ada", "secret")
ZOE = sha1_line("Zoë Ünal", "secret")
BCRYPT = "$2y$%s$" + "." * 53
SHA_512 = "$6$rounds=%d$salt$" + "." * 86


@pytest.mark.parametrize(
    "data",
    [
        b"\xef\xbb\xbf" + ADA + b"\xef\xbb\xbf" + ZOE,
        (ADA + ZOE).replace(b"\n", b"\r\n"),
        (ADA + ZOE).replace(b"\n", b" \t\n\n"),
        (ADA + ZOE).replace(b"\n", b":Ada Lovelace:1815\n"),
        b"# staff\n  #" + sha1_line("eve", "left") + ADA + ZOE.rstrip(),
    ],
)
def test_files_as_people_save_them(data):
    assert parse_users(data) == parse_users(ADA + ZOE)
    assert list(parse_users(data).users.hashes) == [b"ada", "Zoë Ünal".encode()]


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("hunter2", "not a user"),
        (":hunter2", "not a user"),
        ("e\x1bve:hunter2", "not a user"),
        ("eve:", "not hashed"),
        ("eve:hunter2", "not hashed"),
        ("eve:{PLAIN}hunter2", "not hashed"),
        ("eve:hunter2rqXexS", "DES crypt"),
        ("eve:$y$j9T$hunter2$hunter2", "is not bcrypt"),
        ("eve:" + (BCRYPT % "05")[:-1], "damaged"),
        ("eve:" + BCRYPT % "15", "cost above 14"),
        ("eve:" + SHA_512 % 1_000_001, "more than 1,000,000 rounds"),
        (sha1_line("ada", "hunter2").decode().strip(), "already in line 1"),
    ],
)
def test_a_bad_line_costs_only_its_own_user_and_is_not_quoted(line, problem):
    users, (bad,) = parse_users(ADA + line.encode() + b"\n" + ZOE)
    assert users == parse_users(ADA + ZOE).users
    assert bad.number == 2
    assert problem in bad.problem
    assert "hunter2" not in repr(bad)


def test_a_user_whose_first_line_is_bad_gets_no_second_one():
    assert not parse_users(b"ada:!\n" + ADA).users.hashes


def test_the_highest_costs_are_accepted():
    users, bad_lines = parse_users(f"a:{BCRYPT % 14}\nb:{SHA_512 % 1_000_000}".encode())
    assert len(users.hashes) == 2
    assert not bad_lines
    assert "$" not in repr(users)
