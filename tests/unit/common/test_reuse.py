"""Results are reused for equal arguments only, and are kept no longer than they are of use."""

import weakref

from gslb.common.reuse import OnDemand, once_per_object, reused


class Value:
    def __init__(self, content):
        self.content = content


def test_equal_arguments_share_a_result_until_nothing_refers_to_it():
    build = reused(Value)
    first = build(("a", 1))
    assert build(("a", 1)) is first
    assert build(("a", 2)).content == ("a", 2)

    reference = weakref.ref(first)
    del first
    assert reference() is None


def test_an_object_has_one_result_for_each_set_of_arguments_until_it_is_freed():
    add = once_per_object(lambda owner, more: Value(owner.content + more))
    owner = Value(1)
    assert add(owner, 1) is add(owner, 1)
    assert add(owner, 2).content == 3

    reference = weakref.ref(add(owner, 1))
    assert reference() is not None
    del owner
    assert reference() is None


def test_an_object_never_gets_the_result_of_a_freed_one_with_the_same_id():
    content_of = once_per_object(lambda owner: owner.content)
    ids = set()
    for number in range(100):
        owner = Value(number)
        ids.add(id(owner))
        assert content_of(owner) == number
    assert len(ids) < 100


def test_a_value_on_demand_is_built_once():
    values = OnDemand(Value)
    assert not values
    assert values[3] is values[3]
    assert list(values) == [3]
