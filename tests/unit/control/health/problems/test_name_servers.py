from gslb.control.health.problems.name_servers import (
    TRANSPORTS,
    NameServerAddress,
    NameServerView,
    silent_name_servers,
)

NS1, NS2 = ("ns1.example.com", "10.0.0.1"), ("ns2.example.com", "10.0.0.2")
FINE = {
    NameServerAddress(*one, over): NameServerView("", f"edge-{one[1][-1]}")
    for one in (NS1, NS2)
    for over in TRANSPORTS
}


def seen(*silent, reason="no answer within 2 s"):
    """What one observer sees: all answer but those in `silent`, each a name server and its transports."""
    found = dict(FINE)
    for server, *over in silent:
        for one in over:
            address = NameServerAddress(*server, one)
            found[address] = FINE[address]._replace(reason=reason)
    return found


def problems(**views):
    found = silent_name_servers({name.replace("_", "-"): view for name, view in views.items()})
    return [(one.rule, one.subject.name, one.level, one.text) for one in found]


def test_name_server_unreachable_for_most_observers_pages_for_its_edge():
    lost = seen((NS2, "UDP", "TCP"))
    text = 'edge-2 doesn\'t answer DNS at 10.0.0.2: "no answer within 2 s"'
    # edge-2 reaches itself: there is no firewall between
    found = problems(edge_1=lost, edge_2=seen(), eu=lost)
    assert found == [("name_server_unreachable", "edge-2", "page", text)]
    assert problems(edge_1=seen(), edge_2=seen()) == []


def test_each_name_server_pages_when_all_are_unreachable():
    found = problems(eu=seen((NS1, "UDP", "TCP"), (NS2, "UDP", "TCP")))
    assert {(one[1], one[2]) for one in found} == {
        ("edge-1", "page"),
        ("edge-2", "page"),
    }


def test_tcp_alone_does_not_page():
    [found] = problems(eu=seen((NS1, "TCP")), us=seen((NS1, "TCP")))
    assert found[2:] == (
        None,
        'edge-1 doesn\'t answer DNS at 10.0.0.1 over TCP: "no answer within 2 s"',
    )


def test_one_observer_of_several_has_a_path_that_is_refused():
    found = problems(eu=seen((NS1, "UDP"), reason="Connection refused"), us=seen(), asia=seen())
    text = 'eu can\'t reach ns1.example.com over UDP: "Connection refused" (2 others can)'
    assert found == [("health_uncertain", "ns1.example.com over UDP", None, text)]


def test_an_address_of_several_nodes_is_named_by_its_host():
    other = {one: view._replace(node="edge-7") for one, view in seen((NS1, "UDP", "TCP")).items()}
    assert {one[1] for one in problems(eu=seen((NS1, "UDP", "TCP")), us=other)} == {
        "ns1.example.com"
    }


def test_a_region_has_one_vote_however_many_nodes_it_reports():
    silent = seen((NS2, "UDP", "TCP"))
    invented = {f"eu/host{number}": seen() for number in range(5)}
    [problem] = problems(edge_1=silent, us=silent, **invented)
    assert problem[:3] == ("name_server_unreachable", "edge-2", "page")

    invented = dict.fromkeys(invented, silent)
    rules = {rule for rule, *_ in problems(edge_1=seen(), us=seen(), **invented)}
    assert "name_server_unreachable" not in rules
