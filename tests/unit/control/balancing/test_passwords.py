"""How control follows a password file."""

from dataclasses import replace

import pytest

from gslb.config.files.password_files import FILE_BYTES_MAX
from gslb.config.schema.alerts import RulesSection
from gslb.control.balancing.passwords import PasswordWatcher
from gslb.model import AccessPolicy, BasicAuth, Status
from gslb.runtime.component import NodeSnapshot
from tests.support.proxy.passwords import sha1_line
from tests.support.proxy.proxy_harness import plan_of, pool_of

ADA, BOB, EVE = (sha1_line(name, "secret") for name in ("ada", "bob", "eve"))


class Node:
    def __init__(self, file):
        self.file = file
        self.sent = []
        self.watcher = PasswordWatcher("eu-west/a", self.sent.append)
        self.open_plan = plan = plan_of(pool_of([]))
        route = replace(plan.balancer.routes[0], access=AccessPolicy(auth=BasicAuth(str(file))))
        self.plan = replace(plan, balancer=replace(plan.balancer, routes=(route,)))

    async def check(self, data=None):
        """Returns the names that the workers have after a check; None if they lack the file."""
        if data is not None:
            self.file.write_bytes(data)
        await self.watcher.check()
        users = self.sent[-1].files.get(str(self.file))
        return users and b" ".join(sorted(users.hashes)).decode()

    def problems(self):
        snapshot = NodeSnapshot(self.plan, Status(), RulesSection(), 0.0)
        return list(self.watcher.find_problems(snapshot))


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path / "htpasswd")
    node.file.write_bytes(ADA + BOB)
    node.watcher.configure(node.plan)
    return node


async def test_a_removal_takes_effect_beside_a_bad_line(node, caplog):
    assert await node.check(b"carol:hunter2\n" + ADA + EVE) == "ada bob eve"
    assert await node.check() == "ada eve"
    (problem,) = node.problems()
    assert problem.level is None
    assert f"{node.file}:1: this password is not hashed" in problem.text
    assert f"{node.file}:1: " in caplog.text
    assert "hunter2" not in problem.text + caplog.text
    assert "carol" not in problem.text + caplog.text

    await node.check(ADA + EVE)
    assert not node.problems()


async def test_a_removal_takes_effect_in_a_file_that_keeps_changing(node):
    await node.check(ADA + b"# 1")
    assert await node.check(ADA + b"# 12") == "ada"


@pytest.mark.parametrize("part", [None, b"", ADA + BOB[:12]])
async def test_a_file_that_is_being_written_logs_nobody_out(node, part, caplog):
    node.file.unlink()
    assert await node.check(part) == "ada bob"
    assert not node.problems()
    assert await node.check(ADA + BOB) == "ada bob"
    assert await node.check() == "ada bob"
    assert len(node.sent) == 1
    assert not caplog.text


async def test_a_missing_file_admits_nobody_and_pages_until_it_is_back(node):
    node.file.unlink()
    await node.check()
    assert await node.check() is None
    (problem,) = node.problems()
    assert problem.level == "page"
    assert f"can't read {node.file}: No such file" in problem.text
    assert await node.check(ADA) == "ada"
    assert not node.problems()


async def test_a_file_may_have_fifty_thousand_users_but_not_any_size(node):
    lines = b"".join(b"user.name.%d:$2y$05$%s\n" % (number, b"." * 53) for number in range(50_000))
    assert "user.name.49999" in await node.check(lines)
    await node.check(ADA.ljust(FILE_BYTES_MAX + 1))
    assert await node.check() is None
    assert "larger than 4 MiB" in node.problems()[0].text


async def test_the_workers_keep_a_file_until_they_have_the_plan_without_it(node):
    node.watcher.configure(node.open_plan)
    assert node.sent[-1].files
    assert await node.check() is None
    assert not node.problems()
