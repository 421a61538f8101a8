"""A site with each kind of guard and action, and `gslb explain` for its URLs."""

from functools import partial

from gslb.admin.request_explanation import request_for
from gslb.config.compile.plan import compile_plan
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load_settings
from gslb.control.status.explain import ExplainInput, explain
from gslb.control.status.explain_request import RequestExplainer
from gslb.model import Status, World
from gslb.steering.geo.locate import Locator
from tests.support.config.config_files import write

SECRET = "s3cr3t"
CLUSTER = """\
cluster: test
services:
  WWW.example.com:
    regions: [eu]
    aliases: [blog.example.com]
    http:
      deny: 127.0.0.66
      routes:
        - {match: {path: /admin/public/*}, pool: web}
        - match: {path: /admin}
          allow: [127.0.0.0/28]
          pool: web
        - {match: {path: /private}, respond: {status: 403}}
        - {match: {path: [/staff, /staff/*]}, pool: web, auth: {basic: {file: htpasswd}}}
        - {match: {path: /old/*}, redirect: {to: "https://new.example.com{path}?{query}", prefix: /}}
        - {match: {path: /robots.txt}, respond: {status: 200, body: s3cr3t, headers: {X-Own: s3cr3t}}}
        - match: {path: /api/*, method: [PUT]}
          pool: api
          cors: {origins: [https://app.example.com]}
          rewrite: {prefix: /v2/}
          host: api.internal
          request_headers: {set: {X-Client: "{client}", X-Key: s3cr3t}, remove: [X-Debug]}
          response_headers: {set: {Cache-Control: max-age=60}, when: success}
        - {match: {path: /search}, pool: web, rewrite: {path: "/find?key=s3cr3t"}}
        - {match: {path: /beta, headers: {X-Beta: s3cr3t}}, pool: api}
        - {match: {path: /near, client: [127.0.0.0/28]}, pool: api}
        - {match: {path: /split}, pools: {web: 1, api: 1}, by: "header:X-User"}
        - {match: {path: /*, method: [GET]}, pool: web}
  shop.example.com:
    regions: [eu]
    aliases: [store.example.com]
  cdn.example.com:
    regions: [other]
zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}
secrets: {cookie: {env: COOKIE_SECRET}}
"""
REGION = """\
region: eu
location: {latitude: 53.34, longitude: -6.26}
addresses: [192.0.2.10]
url: http://eu.example.com
balancer:
  listen: ["0.0.0.0:80"]
  deny: [127.0.0.99]
  response_headers: {set: {X-Frame-Options: DENY}}
  routes:
    - {match: {host: shop.example.com, path: [/a, /b]}, pool: shop}
    - {match: {host: shop.example.com, path: /cart}, pool: shop, allow: [127.0.0.0/28]}
  pools:
    web: {servers: ["127.0.0.1:9001"], health: none}
    api: {servers: ["127.0.0.1:9002"], health: none}
    shop: {servers: ["127.0.0.1:9003"], health: none}
"""
OTHER = """\
region: other
location: {latitude: 38.95, longitude: -77.45}
url: http://other.example.net
targets: [198.51.100.10]
check: {type: http, path: /}
"""
FILES = {"gslb.yaml": CLUSTER, "dublin.yaml": REGION, "other.yaml": OTHER}


def site(folder, *replacements):
    """Write the files with some texts replaced. Return their Config, and a function that explains."""
    files = dict(FILES)
    for old, new in replacements:
        assert any(old in text for text in files.values()), old
        files = {name: text.replace(old, new) for name, text in files.items()}
    texts = ConfigTexts(write(folder, files))
    config = load_settings(texts)
    plan = compile_plan(config)
    inputs = ExplainInput(World(plan, Status()), Locator(None, plan.services))
    return config, partial(_explain, inputs, RequestExplainer(config, plan, lambda: texts.contents))


def _explain(inputs, explainer, url, client="127.0.0.1", method="GET", *headers, is_operator=True):
    request = request_for(url, method, headers)
    steering = explain(inputs, request.name, client, 0.0)
    return explainer.explain(steering, request, {}, is_operator=is_operator).request
