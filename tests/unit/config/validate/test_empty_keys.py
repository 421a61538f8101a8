"""A key without a value is ignored, which must not pass unnoticed where it reads like "on"."""

import pytest

from tests.support.config.config_files import EAST, FILES, changed, loaded, tolerated

POOL = EAST + "      {}\n"
BALANCER = EAST + "  {}\n"
ROUTE = EAST + "  routes:\n    - pool: web\n      {}\n"
MATCH = EAST + "  routes:\n    - pool: web\n      match:\n        {}\n"
LISTENER = changed("east.yaml", '["0.0.0.0:80"]', '\n    - address: "0.0.0.0:80"\n      {}')
SERVICE = changed("gslb.yaml", "regions: [east]", "regions: [east]\n    {}")


def with_key(template, text):
    file = "gslb.yaml" if template.startswith("cluster") else "east.yaml"
    before, _, after = template.rpartition("{}")
    return {file: before + text + after}


@pytest.mark.parametrize(
    ("template", "key", "remedy"),
    [
        (POOL, "tls", "write `tls: {}` to switch it on"),
        (POOL, "breaker", "write `breaker: {}`"),
        (POOL, "sticky", "write `sticky: {}`"),
        (POOL, "slow_start", "write `slow_start: {}`"),
        (POOL, "discover", "give it its settings"),
        (POOL, "buffer", "write true"),
        (POOL, "proxy_protocol", "write v1 or v2"),
        (POOL, "role", "write primary"),
        (ROUTE, "compression", "write `compression: {}`"),
        (ROUTE, "client_certificate", "write required or optional"),
        (ROUTE, "mirror", "give it pool"),
        (ROUTE, "redirect", "give it its settings"),
        (MATCH, "host", "the route matches any"),
        (MATCH, "path", "the route matches any"),
        (MATCH, "listener", "the route matches any"),
        (BALANCER, "access_log", "give it file"),
        (LISTENER, "tls", "give it certificates"),
        (LISTENER, "tcp", "give it a value"),
        (SERVICE, "check", "give it a value"),
        (FILES["gslb.yaml"] + "admin:\n  {}\n", "tls", "give it certificates"),
    ],
    ids=lambda value: value if len(value) < 20 else "",
)
def test_an_empty_switch_is_an_error_and_stays_off(tmp_path, template, key, remedy):
    files = with_key(template, f"{key}:  # on")
    [error] = tolerated(tmp_path, files)
    [text] = files.values()
    assert error.line == text.count("\n", 0, text.index("# on")) + 1
    assert error.path.endswith(key)
    assert remedy in f"{error.message} {error.remedy}"

    explicit = loaded(tmp_path, with_key(template, f"{key}: null"))
    assert not explicit.tolerated
    assert loaded(tmp_path, files).model_copy(update={"tolerated": ()}) == explicit


@pytest.mark.parametrize(
    ("template", "text", "path"),
    [
        (POOL, "health: {type: http, tls}", "health.tls"),
        (LISTENER, "tls: {certificates: [{certificate: a, key: b}], client_ca: }", "tls.client_ca"),
    ],
    ids=["check", "listener"],
)
def test_a_switch_inside_a_section(tmp_path, template, text, path):
    files = with_key(template, text)
    if "certificates" in text:
        files["east.yaml"] = files["east.yaml"].replace(
            "http://east.example.net", "https://east.example.net:80"
        )
    [error] = tolerated(tmp_path, files)
    assert error.path.endswith(path)


@pytest.mark.parametrize(
    ("template", "text"),
    [
        (ROUTE, "request_headers:"),
        (ROUTE, "max_body_size:"),
        (POOL, "queue:"),
        (POOL, "tls: {ca: }"),
        (POOL, "tls: ~"),
        (SERVICE, "steering: [{nearest: }]"),
    ],
    ids=lambda value: value if len(value) < 30 else "",
)
def test_other_empty_keys_mean_the_default(tmp_path, template, text):
    assert tolerated(tmp_path, with_key(template, text)) == []
