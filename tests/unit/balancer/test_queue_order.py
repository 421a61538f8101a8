"""When a queue serves its newest request first."""

from gslb.balancer.queue_order import LIFO_S, QueueOrder

USERS = range(100, 150)


def with_waiting_users() -> QueueOrder:
    order = QueueOrder()
    for network in USERS:
        order.queued(network, 10)
    return order


def test_the_order_is_reversed_while_five_networks_give_up():
    order = with_waiting_users()
    for network, waited_s in zip(USERS, (1, 4, 2, 2, 2), strict=False):
        assert order.lifo_age_s(10) == 0
        order.gave_up(network, waited_s, 10)
    assert order.lifo_age_s(10) == 6
    assert order.lifo_age_s(10 + LIFO_S) == 0


def test_four_networks_cannot_reverse_it_with_any_number_of_requests():
    order = QueueOrder()
    for network in USERS[:4]:
        order.queued(network, 10)
    for number in range(1000):
        order.gave_up(number % 4, 5, 10)
    assert order.lifo_age_s(10) == 0


def test_a_tenth_of_the_users_may_go_to_another_page():
    order = with_waiting_users()
    for network in range(1000):
        order.queued(network, 10)
        if network % 10 == 0:
            order.gave_up(network, 3, 10)
    assert order.lifo_age_s(10) == 0


def test_the_only_client_can_reverse_it():
    order = QueueOrder()
    order.queued(1, 10)
    order.gave_up(1, 0.3, 10)
    assert order.lifo_age_s(10) == 2


def test_clients_that_retry_at_once_have_still_given_up():
    order = with_waiting_users()
    for network in USERS:
        order.gave_up(network, 2, 10)
        order.queued(network, 10)
    assert order.lifo_age_s(10) == 3
