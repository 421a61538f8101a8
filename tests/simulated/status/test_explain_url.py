"""`gslb explain URL` asks a node, which uses the configuration that it has loaded."""

import json

from tests.simulation.trace import NEAREST

URL = f"http://{NEAREST}/admin/users"
BERLIN = "141.20.0.1"


def test_a_node_explains_its_current_routes(new_cluster):
    cluster = new_cluster()
    routes = [
        {"match": {"path": "/admin", "headers": {"X-Beta": "1"}}, "respond": {"status": 403}},
        {"match": {}, "pool": "web"},
    ]
    cluster.start()
    cluster.wait_ready()

    def explain(*options):
        text = cluster.output("explain", URL, "--client", BERLIN, "--json", *options)
        return json.loads(text)

    before = explain("-X", "POST", "-H", "X-Beta: 1")
    assert not before["offline"]
    assert before["answers"]["A"]["regions"] == [before["request"]["region"]] == ["dublin"]
    assert (before["request"]["method"], before["request"]["pools"]) == ("POST", {"web": 1})

    cluster.file("gslb.yaml").update(f"services/{NEAREST}", http={"routes": routes})
    cluster.deploy()
    cluster.api("/reload", method="POST", skip_canary="yes")
    [guard] = explain("-H", "X-Beta: 1")["request"]["guards"]
    assert (guard["verdict"], guard["file"]) == ("refuses", "gslb.yaml")
    assert guard["line"]
    assert explain()["request"]["result"] == "forwarded"
    assert "dublin sends it to the pool web." in cluster.output("explain", URL, "--client", BERLIN)
    assert "request" not in json.loads(
        cluster.output("explain", NEAREST, "--client", BERLIN, "--json")
    )
