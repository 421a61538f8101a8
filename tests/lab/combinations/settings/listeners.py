"""Settings of the listeners, which the front door and the regions have alike."""

import stat
from pathlib import Path

from tests.lab.combinations.client import Request
from tests.lab.combinations.draft import PROXY, Draft
from tests.lab.combinations.kinds import KINDS, STREAMED
from tests.lab.combinations.setting import UNSET, Claims, setting
from tests.lab.combinations.site import EDGE, UNKNOWN, WWW
from tests.lab.combinations.trial import Trial


@setting(UNSET, "yes", "client_ca", "client_ca-optional-1.3", is_fixed=True)
def tls(draft: Draft, value: str) -> None:
    site = draft.site
    # The certificate for the clients' names comes last, so that only SNI leads to it.
    keys = {"certificates": [site.of_regions.pair, site.of_hosts.pair], "ciphers": "ECDHE+AESGCM"}
    if value.endswith("1.3"):
        keys["min_version"] = "1.3"
    if value.startswith("client_ca"):
        keys["client_ca"] = site.authority.file
        keys["client_certificate"] = "required" if value == "client_ca" else "optional"
        draft.every_route["client_certificate"] = "optional"
        draft.routes["staff"] = {"pool": "web", "client_certificate": "required"}
    draft.listeners["main"]["tls"] = keys


@tls.promise
def servers_learn_the_scheme(trial: Trial, value: str) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.fields.get("x-forwarded-proto"), visit.scheme


@tls.promise
def the_listener_chooses_its_clients(trial: Trial, value: str) -> Claims:
    for node in ("eu", EDGE):
        old = trial.send_once(Request("TLS 1.2", node=node, has_tls_1_3=False))
        yield old, old.is_accepted, not value.endswith("1.3")
        anonymous = trial.send_once(Request("no certificate", node=node, has_certificate=False))
        yield anonymous, anonymous.is_accepted, value != "client_ca"
    if value.startswith("client_ca"):
        staff = trial.send_once(Request("certificate", path="/staff"))
        yield staff, staff.status in {200, 302}, True
        stranger = trial.send(Request("no certificate", path="/staff", listener="hop"))
        yield stranger, stranger.status, 403


@setting(is_fixed=True)
def http2(draft: Draft, value: str) -> None:
    draft.listeners["main"]["http2"] = True


@http2.promise
def http2_is_served(trial: Trial, value: str) -> Claims:
    for visit in trial.visits:
        if visit.request.version == "2":
            yield visit, visit.status > 0, True


def _servers_learn_the_client(trial: Trial) -> Claims:
    for visit, arrival in trial.arrivals():
        yield visit, arrival.fields.get("x-real-ip"), visit.request.client


@setting(is_fixed=True)
def proxy_protocol(draft: Draft, value: str) -> None:
    draft.every_listener["proxy_protocol"] = True


@proxy_protocol.promise
def the_header_names_the_client(trial: Trial, value: str) -> Claims:
    return _servers_learn_the_client(trial)


@setting(is_fixed=True)
def trusted_proxies(draft: Draft, value: str) -> None:
    draft.trusted_proxies.append(PROXY)


@trusted_proxies.promise
def the_proxy_names_the_client(trial: Trial, value: str) -> Claims:
    return _servers_learn_the_client(trial)


@setting(is_fixed=True)
def unix_listeners(draft: Draft, value: str) -> None:
    draft.has_unix_listeners = True
    draft.every_listener["mode"] = "600"
    draft.trusted_proxies.append("127.0.0.1")  # stands for whoever connects to such a socket


@unix_listeners.promise
def the_socket_has_its_mode(trial: Trial, value: str) -> Claims:
    for node in ("eu", EDGE):
        path = Path(trial.draft.site.socket_path(node, "main"))
        yield path, stat.S_IMODE(path.stat().st_mode), 0o600
    yield from _servers_learn_the_client(trial)


@setting(UNSET, "yes", "url", is_fixed=True)
def redirect_to_https(draft: Draft, value: str) -> None:
    target = f"https://{WWW}:8443" if value == "url" else True
    draft.listeners["redirect"] = {"redirect_to_https": target}


@redirect_to_https.promise
def known_hosts_are_redirected(trial: Trial, value: str) -> Claims:
    origin = f"https://{WWW}:8443" if value == "url" else f"https://{WWW}"
    for node in ("eu", EDGE):
        for name in ("get", "head", "post", "expect", "websocket", "http 1.0"):
            request = KINDS[name].request
            visit = trial.send_once(
                request, name=f"{name} without TLS", node=node, listener="redirect"
            )
            yield visit, visit.fields.get("location"), origin + visit.target
        visit = trial.send_once(Request("other", host=UNKNOWN, node=node, listener="redirect"))
        yield visit, visit.status, 421


@setting(UNSET, "yes", "tls", "client_ca", is_fixed=True)
def tcp(draft: Draft, value: str) -> None:
    site = draft.site
    tls = {"certificates": [site.of_regions.pair, site.of_hosts.pair]}
    if value == "client_ca":
        tls["client_ca"] = site.authority.file
    draft.listeners["tcp"] = {"tcp": "raw"} | ({} if value == "yes" else {"tls": tls})
    draft.add_pool("raw", "ab")


@tcp.promise
def bytes_pass_unchanged(trial: Trial, value: str) -> Claims:
    for name in ("get", "post", "websocket"):
        visit = trial.send_once(KINDS[name].request, listener="tcp", pool="raw")
        yield visit, [arrival.fields.get("x-secret") for arrival in visit.arrivals], ["1"]
    anonymous = Request("no certificate", listener="tcp", pool="raw", has_certificate=False)
    visit = trial.send_once(anonymous)
    yield visit, bool(visit.arrivals), value != "client_ca"


@setting("http", "https", "http2", "https-by-address", is_fixed=True)
def hop(draft: Draft, value: str) -> None:
    """The listener at a region's URL, to which nodes forward and redirect."""
    site = draft.site
    if value == "https-by-address":
        draft.url_has_address = True
        draft.hop["tls"] = {"certificates": [site.of_all.pair]}
    elif value != "http":
        draft.hop["tls"] = {"certificates": [site.of_hosts.pair, site.of_regions.pair]}
        draft.hop["http2"] = value == "http2"


@hop.promise
def the_url_serves_clients(trial: Trial, value: str) -> Claims:
    visit = trial.send(
        Request("at the URL", listener="hop", version="2" if value == "http2" else "1.1")
    )
    yield visit, visit.status, 200


@setting()
def small_buffer(draft: Draft, value: str) -> None:
    draft.front["buffers"] = {"body": "1KiB", "file": "1KiB"}


@small_buffer.promise
def larger_bodies_are_streamed(trial: Trial, value: str) -> Claims:
    visit = trial.send(STREAMED)
    yield visit, visit.status, 200
