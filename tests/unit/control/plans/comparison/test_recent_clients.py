"""The kept networks are bounded in number and age, and a service has a sample if enough of them asked for it."""

import json

from gslb.control.plans.comparison.answers import CLIENTS_MAX
from gslb.control.plans.comparison.recent_clients import ENOUGH, KEPT_MAX, KEPT_MS, RecentClients


def test_a_service_has_a_sample_if_enough_networks_asked_for_it():
    clients = RecentClients()
    clients.add(
        {"few": range(ENOUGH - 1), "enough": range(ENOUGH), "many": range(2 * CLIENTS_MAX + 1)}, 0
    )
    sample = clients.sample(0)
    assert sample.keys() == {"enough", "many"}
    assert sample["enough"] == tuple(range(ENOUGH))
    assert CLIENTS_MAX / 2 < len(sample["many"]) <= CLIENTS_MAX
    assert sample["many"][-1] > 1.9 * CLIENTS_MAX  # it is spread over all that are kept


def test_networks_are_forgotten_after_a_day_and_the_longest_unseen_make_room():
    clients = RecentClients()
    clients.add({"www": range(ENOUGH)}, 0)
    clients.add({"www": range(1, ENOUGH)}, 1000)
    assert len(clients.sample(KEPT_MS - 1)["www"]) == ENOUGH
    assert clients.sample(KEPT_MS) == {}
    assert len(clients.to_json()["seen"]) == ENOUGH - 1
    clients.add({"api": range(KEPT_MAX - 1)}, 2000)
    saved = clients.to_json()["seen"]
    assert len(saved) == KEPT_MAX
    assert [row for row in saved if row[0] == "www"] == [["www", ENOUGH - 1, 1000]]


def test_the_networks_of_recent_clients_survive_a_restart():
    clients = RecentClients()
    clients.add({"www": range(ENOUGH)}, 1000)
    again = RecentClients()
    again.restore(json.loads(json.dumps(clients.to_json())))
    assert again.sample(2000) == clients.sample(2000)
    again.restore({})
    assert again.sample(0) == {}
