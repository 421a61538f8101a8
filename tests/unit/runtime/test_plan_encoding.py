"""A Plan reaches a worker unchanged, and is decoded in steps whose length doesn't grow with it."""

from dataclasses import replace

from gslb.config.compile.plan import compile_plan
from gslb.model import Balancer, Plan, Respond, Route
from gslb.runtime.link import pack, unpack
from gslb.runtime.plan_encoding import PARTS_PER_STEP, decode_plan, encode_plan
from tests.support.config.guarded_files import ADMIN, OFFICE, config_of, files, site, to
from tests.support.measuring.counted_work import lines_of_steps


def plan_with(routes):
    return Plan("test", 1, {}, {}, {}, balancer=Balancer("west", tuple(routes), {}))


def test_a_plan_arrives_unchanged_with_its_zones():
    config = config_of(files(site(to(path=ADMIN) | OFFICE), east={}))
    for plan in compile_plan(config), compile_plan(config, region="west", generation=7):
        message = unpack(pack(encode_plan(plan), in_file=True).file)
        assert message.generation == plan.generation
        assert message.buffers  # the zone stays in the shared file
        assert lines_of_steps(decode_plan(message))[1] == plan


def test_no_step_decodes_more_than_a_few_routes():
    def longest_step(count):
        plan = plan_with(Route("web", path=f"/{number}") for number in range(count))
        on_trial = replace(plan_with([]), reference_rules={"www": plan.balancer})
        messages = encode_plan(plan), encode_plan(on_trial)
        return [
            max(lines_of_steps(decode_plan(one), ("dataclasses", "gslb.model"))[0])
            for one in messages
        ]

    assert longest_step(20 * PARTS_PER_STEP) == longest_step(PARTS_PER_STEP)


def test_a_value_that_many_routes_share_is_sent_once():
    page = Respond(404, bytes(60_000))
    message = encode_plan(plan_with(Route(path=f"/{one}", action=page) for one in range(1000)))
    assert len(message.content) < 200_000
