"""Access rules and limits get the same generated spellings of a path, and must agree about them."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import Route

GUARDED = [
    Route("guarded", path="/api/login"),
    Route("guarded", path="/*/login"),
    Route("guarded", pattern="^/api/log(in|out)$"),
]
EACH_KIND = pytest.mark.parametrize("guarded", GUARDED, ids=["path", "glob", "pattern"])


def rules(guarded: Route, path: str, method: bytes = b"POST") -> set[str]:
    """Return which rules of the guarded route apply to a request."""
    routes = guarded, Route("open")
    request = Request(method, "a", path.encode(), b"", b"")
    own = Router(routes, routes).choose(request)
    possible = PossibleRoutes(routes, lambda route: route is guarded)
    found = {"access": possible.beside(own, request), "limits": possible.likely(own, request)}
    return {kind for kind, others in found.items() if guarded in (own, *others)}


@st.composite
def spellings(draw, name: str) -> str:
    """Spell `/api/NAME` with other separators and endings, in any case, and with any escapes."""
    separator = draw(st.sampled_from(["/", "//", "/./", "/x/../", "/x/..;/", ";a=b/", "\\"]))
    ending = draw(st.sampled_from(["", "/", "//", "/.", ".", ".json", ".json/", ";x", "/;x", "\\"]))
    characters = (
        draw(st.sampled_from([one, one, f"%{ord(one):02x}", f"%{ord(one):02X}"]))
        for letter in f"api{separator}{name}{ending}"
        for one in [draw(st.sampled_from([letter, letter.upper()]))]
    )
    return "/" + "".join(characters)


@EACH_KIND
@given(path=spellings("login"))
@example(path="/api/login%2f")
@example(path="/api/%4cogin")
@example(path="/api/login%2ejson")
@example(path="/api;a=b%2flogin")
def test_no_spelling_evades_an_access_rule_or_a_limit(guarded, path):
    assert rules(guarded, path) == {"access", "limits"}


@EACH_KIND
@pytest.mark.parametrize("folder", ["/api/", "/API/", "//api//"])
@pytest.mark.parametrize(
    "suffix", [".json%2fx", ".json%2Fx/", ".a%5cb", ".a%2f..%2fb", ".a%3b%2fb"]
)
def test_an_escaped_slash_in_the_suffix_evades_no_rule(guarded, folder, suffix):
    """Rails finds the route before it decodes the format."""
    assert rules(guarded, f"{folder}login{suffix}") == {"access", "limits"}


@EACH_KIND
@given(path=st.sampled_from(["logins", "login-help", "login/help", "blogin"]).flatmap(spellings))
def test_no_spelling_of_a_neighbour_counts_against_a_limit(guarded, path):
    assert "limits" not in rules(guarded, path)


@EACH_KIND
@pytest.mark.parametrize(
    "path",
    [
        "/api/login.css",
        "/api/login%2Ejs",
        "/api/login%20page",
        "/api/login%40example.com",
        "/api/login%2Fdocs",
        "/api/users/CORP%5Clogin",
        "/api/search?next=%2Fapi%2Flogin",
    ],
)
def test_ordinary_urls_count_against_no_limit_of_another_route(guarded, path):
    assert "limits" not in rules(guarded, path, b"GET")
