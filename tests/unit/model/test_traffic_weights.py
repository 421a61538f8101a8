"""The words with which events and the status describe a share."""

from gslb.model.traffic_weights import ServicePool, SpilloverCause


def test_every_cause_has_its_own_predicate():
    assert len({cause.predicate for cause in SpilloverCause}) == len(SpilloverCause)


def test_requests_without_a_known_service_are_named_by_their_pool():
    assert ServicePool("www", "web").label == "www"
    assert ServicePool("", "web").label == "pool web"
