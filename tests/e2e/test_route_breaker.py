"""A route's breaker over two real workers: it answers at once while all behind it fails, and lets requests in again."""

import pytest

from tests.support.breaker_region import Traffic, breakers, region
from tests.support.sandbox import until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
NAME = "route:any/all"


@pytest.fixture
def failing(sandbox):
    breaker = {"failures": 4, "open_for": "1s", "ramp": "0s"}
    sandbox.file("eu-west.yaml").add("balancer/routes/0/breaker", breaker)
    with region(sandbox) as (servers, clients):
        yield sandbox, servers, clients


def test_it_opens_in_every_worker_and_closes_by_probes(failing):
    box, servers, clients = failing
    for server in servers:
        server.status = 500

    def answers_itself(client):
        asked = sum(len(server.requests) for server in servers)
        statuses = {client.get().status for _ in range(3)}
        return statuses == {503} and sum(len(server.requests) for server in servers) == asked

    for _ in range(4):
        clients[0].get()
    until(lambda: "failures in a row" in breakers(box)[NAME]["reason"], 10, "open")
    for client in clients:
        until(lambda client=client: answers_itself(client), 10, "no request reaches a server")
    assert box.metric('gslb_breaker_opened_total{pool="route:any",server="all"}') >= 1
    for server in servers:
        server.status = 200
    with Traffic(clients):
        until(lambda: NAME not in breakers(box), 20, "closed")
    until(
        lambda: {client.get().status for client in clients for _ in range(10)} == {200},
        3,
        "in both workers",
    )
