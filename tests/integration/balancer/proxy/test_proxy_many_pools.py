"""A new Plan or Status holds up a worker for a time that is linear in its size."""

from dataclasses import replace

from gslb.model import Route, State, Status, World
from tests.support.measuring.counted_work import ExecutedLines
from tests.support.proxy.proxy_harness import plan_of, pool_of


async def test_a_pool_reads_only_the_states_of_its_own_servers(start):
    counts = []
    for size in (10, 20, 30):
        pools = [pool_of([1, 2], f"p{number}") for number in range(size)]
        plan = plan_of(*pools, routes=(Route("p0"),))
        running = await start(plan)
        status = Status(servers={f"{pool}/{pool}-1": State.DOWN for pool in plan.balancer.pools})
        with ExecutedLines(("gslb.balancer.availability", "gslb.model")) as lines:
            running.proxy.swap(World(plan, status))
            running.proxy.swap(World(replace(plan, generation=2), status))
        counts.append(lines.count)
        assert {pool.state.usable for pool in running.proxy.pools.values()} == {1}
    assert counts[2] - counts[1] == counts[1] - counts[0]
