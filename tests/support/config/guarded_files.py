"""Writes configurations from routes as Python values, for the tests of guards."""

import json
from pathlib import Path

from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.errors import ConfigError

WWW, API = "www.example.com", "api.example.com"
ADMIN = ["/admin", "/admin/*"]
OFFICE = {"allow": ["10.0.0.0/8"]}
EVERYBODY = {"allow": ["0.0.0.0/0", "::/0"]}
ABUSERS = {"deny": ["192.0.2.0/24"]}
PASSWORD = {"auth": {"basic": {"file": "users"}}}
GUESTS = {"auth": {"basic": {"file": "guests"}}}
SIGN_ON = {"auth": {"forward": {"pool": "sso", "path": "/auth"}}}
NO_LOGIN = {"auth": "none"}
CERTIFICATE = {"client_certificate": "required"}
BETA = {"X-Beta": {"present": True}}
TLS = {"certificates": [{"certificate": "a.pem", "key": "a.key"}]}
ASKING = TLS | {"client_ca": "ca.pem", "client_certificate": "optional"}

POOLS = {
    "web": {"servers": ["10.0.0.1:80"]},
    "twin": {"servers": ["10.0.0.1:80", "10.0.0.4:80"]},
    "other": {"servers": ["10.0.0.2:80"]},
    "sso": {"servers": ["10.0.0.3:80"]},
}
LISTEN = [{"address": "0.0.0.0:443", "tls": ASKING}, {"address": "10.0.0.9:81", "name": "office"}]


def to(pool="web", **match):
    return {"match": match, "pool": pool}


def responding(status=403, **match):
    return {"match": match, "respond": {"status": status}}


def site(*first, **keys):
    """Return the `http` of a service with these routes, and one for the rest."""
    return {"routes": [*first, to()], **keys}


def only(*routes, **keys):
    return {"routes": list(routes), **keys}


def files(www=None, api=None, *, west=None, east=None, services=None, regions=None):
    """Return the texts of a cluster. `www` and `api` are the `http` of two services in west.

    `west` and `east` are keys of balancers. east exists only if it has any, and then serves www, too.
    """
    balancers = {"west": west or {}} | ({} if east is None else {"east": east})
    all_services = {WWW: {"regions": list(balancers)} | ({"http": www} if www else {})}
    if api is not None:
        all_services[API] = {"regions": ["west"], "http": api}
    for name, keys in (services or {}).items():
        all_services[name] = keys and all_services.get(name, {"regions": ["west"]}) | keys
    cluster = {
        "cluster": "test",
        "secrets": {"cookie": {"env": "KEY"}},
        "edge": {"frontdoor": {"listen": []}},
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {name: keys for name, keys in all_services.items() if keys},
    }
    trees = {"gslb": cluster}
    for number, (name, keys) in enumerate(balancers.items()):
        rest = {} if www else {"routes": [to()]}
        trees[name] = region(name, addresses=[f"192.0.2.{10 + number}"]) | {
            "balancer": {"listen": LISTEN, "pools": POOLS} | rest | keys
        }
    trees |= regions or {}
    return {f"{name}.yaml": json.dumps(tree, indent=1).encode() for name, tree in trees.items()}


def region(name, **keys):
    place = {"latitude": 53, "longitude": -6, "country": "IE"}
    return {"region": name, "location": place, "url": f"https://{name}.example.net", **keys}


def other_balancer(name, **keys):
    return {name: region(name, targets=["192.0.2.99"], check={"type": "tcp"}, **keys)}


def config_of(texts, *, strict=False):
    directory = Path("/config")
    texts = ConfigTexts(directory, texts)
    return load(directory, environment=None, geo_files=False, texts=texts, strict=strict)


def errors_of(texts):
    """Return what stops `gslb check`."""
    try:
        config_of(texts, strict=True)
    except ConfigError as error:
        return list(error.problems)
    return []
