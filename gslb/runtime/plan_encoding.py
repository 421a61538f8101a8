"""Encodes a Plan so that a worker can decode it in short steps, and serve requests in between.

One call of `pickle.loads` takes a quarter of a second for 10,000 routes. So the routes and services
are written first, a few to a pickle, and the Plan last. All pickles share one memo, so the last one
only refers to these objects, and what several routes share is written once.
"""

import pickle
from collections.abc import Generator, Iterator
from io import BytesIO
from itertools import batched

from gslb.model import Plan
from gslb.runtime.messages import NewPlan

PARTS_PER_STEP = 50


def encode_plan(plan: Plan) -> NewPlan:
    """Return the message that brings a Plan to the workers."""
    content = BytesIO()
    buffers: list[pickle.PickleBuffer] = []
    pickler = pickle.Pickler(content, 5, buffer_callback=buffers.append)
    for parts in batched(_parts(plan), PARTS_PER_STEP, strict=False):
        pickler.dump(parts)
    pickler.dump(plan)
    return NewPlan(plan.generation, content.getvalue(), tuple(buffers))


def decode_plan(message: NewPlan) -> Generator[None, None, Plan]:
    """Yield after each step, and return the Plan."""
    content = BytesIO(message.content)
    unpickler = pickle.Unpickler(content, buffers=message.buffers)  # noqa: S301 - see `link.pack`
    while not isinstance(value := unpickler.load(), Plan):
        yield
    return value


def _parts(plan: Plan) -> Iterator[object]:
    """Yield the objects of which a Plan may have thousands."""
    yield from plan.services.values()
    balancers = {id(one): one for one in (plan.balancer, *plan.reference_rules.values())}
    for balancer in filter(None, balancers.values()):
        yield from balancer.routes
        yield from balancer.pools.values()
        yield from balancer.region_failover.services.values()
    for rows in plan.forwarding.buffering.values():
        yield from rows
