from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.model import ServerTls
from gslb.model.balancing import Balancer, Pool, Server

PLAIN, SECURE, OWN = (
    Server(protocol or "own", "127.0.0.1", 9000 + i, protocol=protocol)
    for i, protocol in enumerate(("http", "https", ""))
)
TLS = ServerTls(ca="ca.pem")


def test_a_servers_own_protocol_goes_before_its_pools():
    with_tls = Pool("web", (PLAIN, SECURE, OWN), RoundRobin(), tls=TLS)
    without = Pool("web", (PLAIN, SECURE, OWN), RoundRobin())
    assert [with_tls.tls_to(server) for server in with_tls.servers] == [None, TLS, TLS]
    assert [without.tls_to(server) for server in without.servers] == [None, ServerTls(), None]


def test_every_way_of_speaking_tls_is_known():
    pools = {"a": Pool("a", (OWN,), RoundRobin(), tls=TLS), "b": Pool("b", (SECURE,), RoundRobin())}
    assert Balancer("eu", (), pools).server_tls == {TLS, ServerTls()}
    assert Balancer("eu", (), {"b": Pool("b", (OWN, PLAIN), RoundRobin())}).server_tls == set()


def test_servers_on_loopback_or_a_unix_socket_are_local_to_their_host():
    local = ["127.0.0.1", "127.8.0.1", "::1", "localhost", "app.localhost", "unix:/run/app.sock"]
    remote = ["10.0.0.1", "2001:db8::1", "localhost.example.com"]
    assert [host for host in local + remote if Server("a", host, 80).is_host_local] == local
