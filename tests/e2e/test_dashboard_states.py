"""The dashboard while the state changes under it, in a real browser and a cluster of 24 regions."""

import asyncio
import json
import re
import signal

import pytest
import pytest_asyncio

from tests.e2e.support.dashboard import DESK, PHONE, new_browser, opened, set_override
from tests.e2e.support.wide_cluster import wide_cluster

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("chromium", "redis-server"),
]

WWW = "www.example.com"
VIEWS = (
    "overview",
    f"service/{WWW}/JP",
    "region/eu-west",
    "servers",
    "nodes",
    "overrides/drain/tokyo",
    "time",
)
# `skip` lets time pass for the page, and `intercept` answers its requests for a path.
CONTROLS = """
const realNow = performance.now.bind(performance), realFetch = fetch;
let skipped = 0;
performance.now = () => realNow() + skipped;
window.skip = seconds => { skipped += 1000 * seconds; };
window.intercept = {};
fetch = (address, options) => {
  const handler = intercept[new URL(address, location).pathname];
  return handler ? handler(address, other => realFetch(other, options)) : realFetch(address, options);
};
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with wide_cluster(tmp_path_factory.mktemp("wide")) as cluster:
        yield cluster


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(tmp_path_factory):
    async with new_browser(tmp_path_factory.mktemp("page")) as browser:
        yield browser


@pytest_asyncio.fixture(loop_scope="module")
async def page(cluster, browser):
    await asyncio.to_thread(cluster.repair)
    async with opened(browser, cluster.sandbox.admin, CONTROLS) as page:
        yield page
        assert [error for error in browser.errors if "Failed to load resource" not in error] == []


async def command(cluster, *words):
    """The output of a command, in one line."""
    return " ".join((await asyncio.to_thread(cluster.sandbox.gslb, *words)).stdout.split())


# Changes under an open view


@pytest.mark.parametrize(
    ("view", "word", "target", "news"),
    [
        ("overview", "DNS sends them", "cairo", "cairo draining"),
        (f"service/{WWW}/BR", "steered", "santiago", r"Brazil get (?!santiago)\w+"),
        ("region/lagos", "Observers", "lagos", "End the override"),
        ("servers/eu-west", "web-1", "eu-west/web/web-2", r"web-2\t.*\tdraining"),
        ("overrides/drain/tokyo", "Preview", "dubai", "dubai draining"),
        ("time", "Timeline", "warsaw", "override: drain warsaw"),
    ],
)
async def test_a_view_follows_a_drain_while_a_word_stays_selected(
    cluster, page, view, word, target, news
):
    await page.show(view)
    assert not re.search(news, await page.shows(word))
    await page.select(word)
    await page.browser.look("window.held = getSelection().anchorNode")
    set_override(cluster.sandbox, target=target, action="drain")
    try:
        await page.shows(news)
        assert await page.selection() == word
        assert await page.browser.look("getSelection().anchorNode === held"), "a menu stays open"
    finally:
        set_override(cluster.sandbox, target=target, action="auto")


@pytest.mark.parametrize("view", ["servers/eu-west", "region/eu-west"])
async def test_a_table_of_servers_shows_their_overrides_and_offers_their_end(cluster, page, view):
    set_override(cluster.sandbox, target="eu-west/web/*", action="weight", percent=50)
    set_override(cluster.sandbox, target="eu-west/web/web-2", action="down")
    try:
        await page.show(view)
        await page.shows(r"web-2\t.*\t\d \u00d7 50\s%\t.*\tEnd…")
        await page.browser.look("document.querySelector('#main td a.highlight').click()")
        await page.shows(r"This ends the override `weight:50 eu-west/web/\*`")
    finally:
        set_override(cluster.sandbox, target="eu-west/web/*", action="weight")
        set_override(cluster.sandbox, target="eu-west/web/web-2", action="auto")


async def test_no_selection_keeps_old_words_on_the_page(page):
    selections = await page.browser.look(
        """Promise.all([import("/page/draw.js"), import("/page/update.js")]).then(([{h}, {update}]) => {
          const root = document.querySelector("#foot");
          const view = (...texts) => texts.map(text => h("p", {title: text}, text));
          const after = (select, ...texts) => {
            update(root, view("No client impact", "web-1 fails 5 times", "gslb drain web-1"));
            select(...[...root.children].map(one => one.firstChild));
            update(root, view(...texts));
            const shown = [...root.children].map(one => [one.textContent, one.title]);
            if (String(shown) !== String(texts.map(text => [text, text]))) return `shows ${shown}`;
            return String(getSelection()).replace(/\\s+/g, " ");
          };
          const range = (...ends) => getSelection().setBaseAndExtent(...ends);
          return [
            after(first => range(first, 3, first, 9), "eu is down"),
            after((_, line) => range(line, 0, line, 5), "eu is down", "now web-1 fails 6 times"),
            after((_, __, last) => getSelection().selectAllChildren(last.parentNode), "gslb drain web-1", "new"),
            after((first, _, last) => range(last, 4, first, 10), "No client impact", "new", "gslb drain web-1"),
          ];
        })"""
    )
    assert selections == ["", "web-1", "gslb drain web-1", "impact new gslb"]


async def test_the_title_and_the_view_say_that_the_node_is_frozen(cluster, page):
    cluster.nodes.signal("edge-1", signal.SIGSTOP)
    await page.browser.look("skip(12)")
    text = await page.shows("edge-1 is not responding: showing data from", 30)
    assert await page.browser.look("document.title") == "? edge-1 is not responding – gslb"
    assert "nodes report" not in text
    cluster.nodes.signal("edge-1", signal.SIGCONT)
    await page.shows("3 of 3 nodes report", 30)
    assert "not responding" not in await page.browser.look("document.title")


async def test_a_view_says_what_it_could_not_renew(cluster, page):
    await page.show("overrides")
    banner = await page.browser.look(
        "skip(8); history.replaceState(null, '', '#nodes'); dispatchEvent(new Event('hashchange'));"
        "document.querySelector('#alarm').textContent"
    )
    assert "waiting for an update" not in banner, "a view that is being opened isn't late"
    await page.shows("Edges")
    await page.browser.look(
        "new Promise(asked => { intercept['/v1/nodes'] = (address, real) => new Promise(answer => {"
        "window.release = () => answer(real(address)); asked(); }); })"
    )
    await page.browser.look("skip(6)")
    await page.shows("This view is waiting for an update: showing data from")
    await page.browser.look("delete intercept['/v1/nodes']; release()")
    await page.shows("(?s)^(?!.*showing data from)")

    await page.show(f"overview/JP/{WWW}")
    await page.shows("are sent by DNS to tokyo")
    await page.browser.look(
        "intercept['/v1/clients'] = async () => Response.json({error: 'no database'}, {status: 500})"
    )
    set_override(cluster.sandbox, target="tokyo", action="drain")
    try:
        assert "sent by DNS to" not in await page.shows("Unknown: no database")
    finally:
        set_override(cluster.sandbox, target="tokyo", action="auto")


async def test_the_timeline_keeps_its_cursor_through_a_refresh(page):
    await page.show("time")
    await page.until("document.querySelector('.cursor')?.ariaValueMax > 0", 30)
    await page.browser.look(
        "{const cursor = document.querySelector('.cursor'); cursor.focus();"
        "cursor.dispatchEvent(new KeyboardEvent('keydown', {key: 'PageUp'}))}"
    )
    chosen = await page.browser.look("document.activeElement.ariaValueText")
    await page.browser.look("skip(4)")
    await page.refreshed()
    assert chosen and await page.browser.look("document.activeElement.ariaValueText") == chosen


# Lookups


async def test_a_country_gets_the_shares_of_the_map_and_of_the_command(cluster, page):
    both = r"tokyo(?:-2)? \d+\s%, tokyo(?:-2)? \d+\s%"
    await page.show(f"overview/Japan/{WWW}")
    on_the_map = re.search(f"are sent by DNS to ({both})", await page.shows(both))[1]
    await page.show(f"service/{WWW}")
    await page.enter("IP address or country", "japan")
    await page.shows(rf"(?s)Clients in Japan get {on_the_map}\n.*\d+\skm by cable")
    assert await page.value("Country") == "JP"
    printed = await command(cluster, "explain", WWW, "--client", "Japan")
    for share in on_the_map.split(", "):
        assert " ".join(share.split()) in printed

    await page.enter("Region that is assumed to be down", "tokyo")
    await page.shows(r"Clients in Japan get tokyo-2 100\s%")
    await page.enter("IP address or country", "UK")
    await page.shows(r"Clients in United Kingdom get eu-west 100\s%")
    await page.enter("IP address or country", "Japn")
    await page.shows("did you mean Japan")


async def test_the_lookup_follows_a_url(page):
    await page.show(f"service/{WWW}/81.2.69.142")
    await page.enter("URL", f"http://{WWW}/<b>a</b>?c=%2F")
    await page.shows(
        r"(?s)eu-west sends it to the pool web\..*Route.*eu-west\.yaml:\d+.*gets /<b>a</b>\?c=%2F"
    )
    await page.enter("IP address or country", "UK")
    await page.shows(r"(?s)eu-west sends it to the pool web\..*Clients in United Kingdom get")
    await page.assert_accessible("a URL")
    await page.assert_fits(DESK, "a URL")
    await page.enter("URL", f"ftp://{WWW}/")
    await page.shows("the URL is invalid")

    await page.browser.call("Emulation.setFocusEmulationEnabled", enabled=True)
    await page.browser.look("document.querySelector('.search').focus()")
    await page.browser.call("Input.insertText", text=f"http://{WWW}/a")
    await page.browser.call("Input.dispatchKeyEvent", type="keyDown", key="Enter")
    await page.shows(r"The balancer of \S+ isn't gslb's|sends it to the pool")
    assert await page.value("URL") == f"http://{WWW}/a"


async def test_the_search_waits_for_the_whole_name(page):
    async def search(text):
        await page.browser.look("document.querySelector('.search').focus()")
        await page.until("suggestions.children.length > 24")
        for letter in text:
            await page.browser.call("Input.insertText", text=letter)
        await page.browser.call("Input.dispatchKeyEvent", type="keyDown", key="Enter")

    await page.browser.call("Emulation.setFocusEmulationEnabled", enabled=True)
    await search("tokyo-2")
    await page.until("location.hash === '#region/tokyo-2'")
    await search("uk")
    await page.shows("Clients in United Kingdom get")


async def test_a_mistyped_name_in_the_url_gets_a_message(page):
    for view, message in (
        ("service/ww.example.com", "There is no service “ww.example.com”"),
        (f"service/{WWW}/JP/tokio", "There is no region “tokio”"),
        ("overview//ww.example.com", "There is no service “ww.example.com”"),
        ("overview/Japn", "No client in “Japn” is known"),
        ("region/eu-wst", "There is no region “eu-wst”"),
        ("region/eu-west/900/wb", "There is no pool “wb”"),
        ("time/yesterday", "“yesterday” is not a time"),
        ("server", "There is no view “server”"),
    ):
        assert message in await page.show(view)


async def test_the_bar_of_a_phone_never_covers_the_focused_control(page):
    await page.resize(PHONE)
    for view in ("overview", f"service/{WWW}", "region/eu-west"):
        await page.show(view)
        covered = await page.browser.look(
            """[...main.querySelectorAll("a, button, select, input")].filter(control => {
              if (!control.checkVisibility()) return false;
              scrollBy(0, control.getBoundingClientRect().bottom - innerHeight + 2); // behind the bar
              control.focus();
              const bar = document.querySelector("#head nav").getBoundingClientRect();
              return control.getBoundingClientRect().bottom > bar.top;
            }).map(control => control.outerHTML)"""
        )
        assert covered == [], view


# States that the demo lacks


async def test_a_lookup_follows_the_leader_and_its_standby_is_no_fault(cluster, page):
    await page.show("service/db.example.com/JP")
    await page.shows(r"(?s)Japan get madrid 100\s%.*the leader.*milan\tno: leader")
    assert await page.browser.look("document.querySelectorAll('.trace .is-down').length") == 0
    cluster.set_leader("milan")
    await page.shows(r"(?s)Japan get milan 100\s%.*madrid\tno: leader")


async def test_a_fence_keeps_its_country_even_in_a_region_that_is_down(page):
    text = await page.show("service/pay.example.com/India/mumbai")
    assert re.search(r"India get mumbai 100\s%", text)
    assert "it is the last resort: permitted for country IN" in text
    assert "singapore\tno: fence" in text
    assert "Kingdom get singapore" in await page.show("service/pay.example.com/UK/mumbai")


async def test_the_markers_of_a_phone_are_where_those_of_a_desk_are(page):
    heights = {}
    for width in (DESK, PHONE):
        await page.resize(width)
        await page.show("overview")
        heights[width] = await page.browser.look(
            "{const box = selector => document.querySelector(selector).getBoundingClientRect();"
            "const map = box('.map svg'), marker = box('.marker[href$=auckland]');"
            "(marker.top + marker.height / 2 - map.top) / map.height}"
        )
    assert heights[PHONE] == pytest.approx(heights[DESK], abs=0.01)


async def test_a_lost_region_reaches_a_hidden_tab_and_is_told_as_the_command_does(cluster, page):
    def hide(is_hidden):
        return page.browser.look(
            f"Object.defineProperty(document, 'hidden', {{value: {json.dumps(is_hidden)}, configurable: true}});"
            "document.dispatchEvent(new Event('visibilitychange'))"
        )

    await page.show("nodes")
    await page.shows("eu-west/demo")
    await page.select("eu-west/demo")
    await hide(True)
    cluster.nodes.kill("us-east")
    await page.until("document.title.startsWith('✕')", 40)
    await hide(False)
    await page.shows(r"us-east/demo\tunreachable", 30)
    assert await page.selection() == "eu-west/demo"

    # As in a busy cluster, the events of the range don't fit into one response.
    await page.browser.look(
        "intercept['/v1/events'] = (address, real) => real(address.replace(/limit=\\d+/, 'limit=1'))"
    )
    await page.show("time")
    await page.shows(r"(?s)the alert fired.*clients of us-east moved.*too many events", 40)
    incident = "[...document.querySelectorAll('article')].find(one => /us-east is down/.test(one.innerText))"
    lines = await page.browser.look(
        f"[...{incident}.querySelectorAll('dt')].map(one => "
        "[one.textContent, one.nextSibling.nextSibling.textContent])"
    )
    assert list(dict(lines)) == ["cause", "detection", "move", "impact", "end"]
    printed = await command(cluster, "history")
    for _, text in lines:
        assert " ".join(text.split()) in printed

    await page.browser.look(f"{incident}.querySelector('summary').click(); skip(4)")
    await page.refreshed()
    assert "page: region us-east is down" in await page.section("incidents"), "it stays open"
    await page.assert_accessible("a timeline with an incident")


async def test_every_view_says_that_redis_is_lost_and_fits_with_24_regions(cluster, page):
    await page.show("servers")
    await page.shows(r"web-1\teu-west")
    cluster.stop_redis()
    text = await page.shows("(?s)eu-west are unknown: no Redis.*us-east are unknown: no Redis", 30)
    assert "web-1\t" not in text
    assert "21 more regions without a list" in text
    await page.shows("only edge-1: Redis is unreachable", 30)
    for view, words in (
        ("overview", r"(?s)the shared store can't be used.*Unknown: Redis is unreachable"),
        ("region/eu-west", "The servers are unknown: no Redis"),
        ("nodes", "Other nodes are unknown: Redis is unreachable"),
        ("time", "Only edge-1 adds events: Redis is unreachable"),
    ):
        await page.show(view)
        await page.shows(words, 30)
    for width in (PHONE, DESK):
        await page.resize(width)
        for view in VIEWS:
            assert "only edge-1: Redis is unreachable" in await page.show(view)
            await page.assert_fits(width, view)
