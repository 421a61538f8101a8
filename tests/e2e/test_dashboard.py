"""The dashboard of a node, in a real browser: a newcomer runs the demo and loses a region by a click."""

import asyncio
import json
import os
import re
import signal
import sys
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from gslb import __version__
from gslb.tools.demo.clients import get
from gslb.tools.drill.admin import DrilledEdge
from tests.e2e.support.dashboard import DESK, PHONE, field, new_browser, opened, set_override
from tests.e2e.support.demo import running_demo
from tests.support.clusters.sandbox import FORK_SERVER, Sandbox, local_get, running, until

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("chromium"),
]

VIEWS = (
    "overview",
    "service/www.example.com",
    "region/us-east",
    "servers",
    "nodes",
    "overrides/drain/us-east",
    "time/now/900",
    "report",
)
OTHER_YEAR = """
const Real = Date;
Date = class extends Real { constructor(...given) { super(...(given.length ? given : [Real.UTC(2001, 0)])); } };
Date.now = () => Real.UTC(2001, 0);
"""


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    """The running demo: its sandbox, and the address that it prints."""
    sandbox = Sandbox(tmp_path_factory.mktemp("page"))
    with running_demo(sandbox, 15.0) as address:  # fewer requests, as many DNS queries
        yield sandbox, address


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(tmp_path_factory):
    async with new_browser(tmp_path_factory.mktemp("page")) as browser:
        yield browser


async def test_a_page_stays_open_while_its_node_restarts_and_until_its_token_is_revoked(
    sandbox, browser
):
    made = json.loads(
        FORK_SERVER.run(
            [sys.executable, "-m", "gslb", "generate", "token", "ada", "--json"], 30
        ).stdout
    )
    sandbox.file("gslb.yaml").add("admin", {"operators": {"ada": {"token": made["token"]}}})
    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: get(f"{sandbox.admin}/healthz").status == 200, 20, "the edge runs")
        async with opened(browser, f"{sandbox.admin}/#token={made['secret']}") as page:
            await page.shows("Signed in as ada")
            assert "Unknown: the nodes share no Redis" in await page.section("busiest")
            await page.browser.look("window.opened = 'before the restart'")
            await asyncio.to_thread(cluster.stop)
            await page.shows("edge-1 is not responding: showing data from")
            cluster.start("edge-1")
            await page.shows("(?s)^(?!.*edge-1 is not responding: showing data from)", 30)
            # nobody had to press reload
            assert await page.browser.look("window.opened") == "before the restart"

            sandbox.file("gslb.yaml").set("admin/operators/ada/token", "sha256:" + 64 * "0")
            assert (
                await asyncio.to_thread(sandbox.gslb, "reload", "--node", sandbox.admin)
            ).returncode == 0
            await page.shows("Your token: ")
            assert await browser.look("document.title") == "? signed out – gslb"
            assert "Your token: " in await page.show("overview"), "no view has the last state"


async def test_the_views_follow_the_steering_without_any_timer(sandbox, browser):
    """The page's timers never fire here, so only an event from the node can make it fetch a map."""
    # The leader is the region whose button Errors is pressed.
    check = {"type": "http", "path": "/primary", "expect": 500, "rise": 1, "fall": 1}
    database = {"regions": ["eu-west", "us-east"], "steering": ["leader"], "check": check}
    sandbox.file("gslb.yaml").update("services", **{"db.example.com": database})
    sandbox.constants["health.passive.dns_weight.DNS_LAG_S"] = 2.0
    with running_demo(sandbox, 5.0) as address:
        async with opened(browser, address, "setInterval = () => 0") as page:

            async def press(label):
                await browser.look(f"document.querySelector('[aria-label=\"{label}\"]').click()")

            await page.show("overview/US/www.example.com")
            await page.shows(r"are sent by DNS to us-east\n")
            set_override(sandbox, target="www.example.com@us-east", action="weight", percent=50)
            await page.shows(r"are sent by DNS to .*us-east \d+\s%")
            set_override(sandbox, target="www.example.com@us-east", action="weight", percent=0)
            await page.shows(r"are sent by DNS to (?!.*us-east)")
            set_override(sandbox, target="www.example.com@us-east", action="weight")
            await page.shows(r"are sent by DNS to us-east\n")

            for view, before, after in (
                ("service/www.example.com", r"ap-south\t[1-9]\d*\s%", r"ap-south\t0\s%"),
                ("overrides/drain/ap-south", "of all clients move to", "No client moves"),
            ):
                await page.show(view)
                await page.shows(before)
                set_override(sandbox, target="ap-south", action="drain")
                await page.shows(after)
                set_override(sandbox, target="ap-south", action="auto")
                await page.shows(before)

            await page.show("overview//db.example.com")
            await press("Errors: us-east")
            await page.shows(r"are served by us-east\n")
            await press("Repair: us-east")
            await press("Errors: eu-west")
            await page.shows(r"are served by eu-west\n")

            # The errors begin a spillover, and DNS follows it.
            await page.show("overview/DE/www.example.com")
            await page.shows(r"are sent by DNS to .*(us-east|ap-south)", 90)

            await page.show("overview/JP/www.example.com")
            await page.shows(r"are sent by DNS to ap-south")
            await press("Kill: ap-south")
            await page.shows(r"are sent by DNS to (?!.*ap-south)")
            assert browser.errors == []


# What a node responds until it knows enough clients. The demo has them after some seconds.
AS_SAMPLE = """
const parse = Response.prototype.json;
Response.prototype.json = async function () {
  const body = await parse.call(this);
  return "measured" in body ? { ...body, measured: false } : body;
};
import("/page/api.js").then(({ state }) => { state.clients = {}; });
"""


async def test_each_share_from_the_built_in_sample_is_marked(demo, browser):
    async with opened(browser, demo[1]) as page:
        await page.shows("clients, and the region that DNS sends them to", 40)
        assert "≈" not in await page.section("countries")
        await browser.look(AS_SAMPLE)
        for view, sections in (
            ("service/www.example.com", ("distribution",)),
            ("overview", ("world", "countries")),
        ):
            await page.show(view)
            await page.shows("from a built-in sample")
            for section in sections:
                marks = re.findall(r"(≈\s)?[\d.]+\s%", await page.section(section))
                assert marks and all(marks), section
        assert browser.errors == []


async def test_the_token_is_only_in_the_session_storage(demo, browser):
    sandbox, address = demo
    token = address.partition("#token=")[2]
    click_footer = "document.querySelector('#foot button').click()"
    submit = "main.querySelector('input').value = '{}'; main.querySelector('button').click()"
    stored = "Object.values(sessionStorage)"
    async with opened(browser, sandbox.admin) as page:
        await page.shows("Your token: ")
        await browser.look(submit.format("wrong"))
        await page.shows("Invalid token")
        assert await browser.look(stored) == []
        await browser.look(submit.format(token))
        await page.shows("Signed in as")
        assert await browser.look(stored) == [token]
        assert (await browser.call("Network.getAllCookies"))["cookies"] == []
        await browser.look(click_footer)
        await page.shows("Your token: ")
        assert await browser.look(stored) == []


async def test_the_printed_url_signs_in_a_tab_that_is_already_open(demo, browser):
    sandbox, address = demo
    async with opened(browser, sandbox.admin) as page:
        await page.shows("Your token: ")
        await browser.open(address)
        await page.shows("Signed in as")
        assert "token" not in await browser.look("location.href")
        await browser.open(f"{page.node}#token=of-an-earlier-demo")
        await page.shows("(?s)Invalid token.*Signed in as")


async def test_region_can_be_forced_down_and_restored_from_the_dashboard(demo, browser):
    sandbox, address = demo
    async with opened(browser, address) as page:
        await page.shows("Signed in as")
        assert "token" not in await page.browser.look("location.href")
        until(lambda: sandbox.region_of() == "eu-west", 30, "clients in Berlin go to eu-west")
        await page.show("overrides/down/eu-west")
        assert re.search(r"\d+\s% of all clients move to", await page.shows("of all clients move"))
        preview = await page.section("preview")
        assert "Sessions move to another region at once" in preview
        assert "unless no other region is up" in preview
        assert "sessions stay" not in preview
        await page.click("Force down eu-west")
        await page.shows("The override is active|still gets")
        assert "eu-west forced down" in await page.section("active-overrides"), (
            "the list changes with the confirmation"
        )
        until(lambda: sandbox.region_of() != "eu-west", 10, "they have moved")
        await page.show("overview")
        await page.shows("forced down")
        await page.shows("of the clients moved by DNS in the last hour")
        await page.show("service/www.example.com")
        await page.shows(
            r"eu-west\t0\s%\t0\s%\t0\t–", 40
        )  # no clients and no requests, not unknown
        row = local_get(f"{page.node}v1/overrides").json()["overrides"][0]
        assert row["author"] != "anonymous"
        await page.show("overrides/auto/eu-west")
        await page.click("End the override of eu-west")
        await page.shows("The override has ended")
        assert "forced down" not in await page.section("active-overrides")
        until(lambda: sandbox.region_of() == "eu-west", 10, "they are back")
        assert page.browser.errors == []


async def test_the_dashboard_opens_on_one_service_and_answers_an_operators_questions(demo, browser):
    async with opened(browser, demo[1]) as page:
        assert await page.value("Service") == "www.example.com"
        await page.shows(r"DNS queries/s\s+[1-9]", 40)
        for service in ("www", "api", "static"):  # all three share one pool
            await page.shows(rf"{service}\.example\.com\t[1-9]\d*\t\d", 40)
        await page.show("nodes")
        # an edge and three regions
        await page.shows(rf"(?s)(\tup\t{re.escape(__version__)}\t.*){{4}}")
        await page.show("servers")
        await page.shows("9 servers")
        await page.enter("Filter the servers", "us-east/web/web-2")
        assert "web-1" not in await page.shows("1 of 9 servers match")
        assert page.browser.errors == []


async def test_a_server_is_drained_at_an_edge(demo, browser):
    async with opened(browser, demo[1]) as page:
        await page.show("servers/us-east%2Fweb%2Fweb-2")
        await page.shows("1 of 9 servers match")
        await page.browser.look("document.querySelector('#main a[href*=drain]').click()")
        assert "can't be set" not in await page.shows("Preview")
        await page.click("Drain us-east/web/web-2")
        await page.shows("The override is active")
        await page.show("servers/draining")
        await page.shows(r"web-2\tus-east\t")  # as the region reports it
        await page.show("overrides/auto/us-east%2Fweb%2Fweb-2")
        await page.click("End the override of")
        await page.shows("The override has ended")
        assert page.browser.errors == []


async def test_pools_have_their_true_size_if_not_all_servers_are_listed(demo, browser):
    shorten = """
    const realFetch = fetch;
    fetch = async (address, options) => {
      const reply = await realFetch(address, options);
      if (!address.endsWith("/regions/us-east")) return reply;
      return Response.json({...await reply.json(), total: 1100, pools: {web: 100, api: 1000}});
    };
    """
    async with opened(browser, demo[1], shorten) as page:
        await page.show("region/us-east")
        text = await page.shows(r"Pool web\s+100 servers, 3 listed")
        assert re.search(r"Pool api\s+1,000 servers, 0 listed", text)
        assert re.search(r"1,097\sservers not listed", text)


async def test_the_plots_of_a_pool_name_the_servers_that_differ(demo, browser):
    incident = """
    const realFetch = fetch;
    fetch = async (address, options) => {
      const reply = await realFetch(address, options);
      if (!address.includes("/server-metrics")) return reply;
      const metrics = await reply.json();
      const sample = (server, minute) => ({
        at_unix_s: metrics.from_unix_s + 60 * minute,
        requests: 600 + 5 * minute + 40 * Math.sin(minute * server),
        failed_requests: server === 3 && minute > 50 ? 60 : (minute + server) % 3,
        average_s: server === 2 && minute === 20 ? 0.4 : 0.03 + 0.005 * server,
      });
      const servers = [1, 2, 3, 4, 5].map(server => ({
        pool: "web",
        server: `web-${server}`,
        samples: Array.from({length: 60}, (_, minute) => sample(server, minute)),
      }));
      return Response.json({...metrics, servers});
    };
    """
    async with opened(browser, demo[1], incident) as page:
        await page.show("region/us-east")
        text = await page.shows(r"(web-[23]\s+){2}3 other servers")
        assert "may be missing" not in text
        await page.resize(PHONE)
        await page.assert_fits(PHONE, "region")


async def test_a_view_that_takes_time_says_that_it_is_loading(demo, browser):
    hold = """
    const realFetch = fetch, released = new Promise(resolve => { window.release = resolve; });
    fetch = async (address, options) => {
      if (address.includes("/regions/")) await released;
      return realFetch(address, options);
    };
    """
    sign = "getComputedStyle(document.querySelector('#main'), '::before').content"
    async with opened(browser, demo[1], hold) as page:
        await page.browser.look(
            "new Promise(done => { addEventListener('hashchange', () => done()); location.hash = '#region/us-east'; })"
        )
        assert "Loading" in await page.browser.look(sign)
        await page.browser.look("release()")
        await page.shows("Observers")
        assert "Loading" not in await page.browser.look(sign)


async def test_a_region_shows_the_verdict_of_its_last_drill(demo, browser):
    DrilledEdge(demo[0].admin).record_verdict("us-east", "inconclusive", "too few requests")
    async with opened(browser, demo[1]) as page:
        await page.browser.look("location.hash = '#region/us-east'")
        await page.shows(r"Last drill, .*: inconclusive \(too few requests\)", 45)


async def test_the_header_keeps_one_row_when_nodes_are_missing(demo, browser):
    async with opened(browser, demo[1]) as page:
        for width in (1100, 1321, 1366, DESK):
            await page.resize(width)
            assert await page.browser.look(
                """Promise.all([import("/page/api.js"), import("/page/components.js")])
                .then(([{state}, {nodeCount}]) => {
                  const missing = [{node: "ap-south/ip-10-0-12-34"}, {node: "eu-west/ip-10-0-56-78"}];
                  state.cluster = {...state.cluster, missing};
                  document.querySelector("#node-count").replaceChildren(nodeCount());
                  const box = selector => document.querySelector(selector).getBoundingClientRect();
                  return box("#head .clock").top < box(".brand").bottom && box("#head .clock").right <= innerWidth;
                })"""
            ), width


async def test_the_first_screen_has_the_map_and_the_regions_with_bars_to_scale(demo, browser):
    async with opened(browser, demo[1]) as page:
        await page.shows(r"(?s)Kill.*No client impact.*us-east\t[1-9]\d\s%", 40)
        bottom = "document.querySelector('section.regions').getBoundingClientRect().bottom"
        assert await browser.look(bottom) <= 900
        bars = await browser.look(
            "[...document.querySelectorAll('.regions td:nth-child(2)')].map(cell => "
            "[100 * cell.firstChild.style.getPropertyValue('--value'), parseInt(cell.innerText)])"
        )
        lengths, numbers = zip(*bars, strict=True)
        assert lengths == pytest.approx(numbers, abs=0.51)


async def test_the_overview_shows_forwarded_requests_and_ends_its_charts_at_the_tiles(
    demo, browser
):
    async with opened(browser, demo[1]) as page:
        await page.shows(r"(?s)Response time, p95.*\d\d:\d\d\s+\d\d:\d\d")  # its chart
        shown = await page.browser.look(
            """Promise.all([import("/page/api.js"), import("/page/overview.js")])
            .then(async ([{state}, {overviewView}]) => {
              const {service} = state;
              const current = {"eu-west": 0.4, "us-east": 0.6};
              const place = {country: "DE", latitude: 52, longitude: 13, share: 1};
              const version = state.cluster.steering_version;
              const locations = [{...place, current, previous: current}];
              state.clients[service] = {version, measured: true, locations};
              state.cluster.forwarded = [{service, region: "eu-west", destination: "us-east", fraction: 0.75}];
              state.cluster.totals.p95_s = 50;
              const traffic = {received: 0.07, served: 0.03, server_error_rate: 0.98, error_rate: 0.12};
              Object.assign(state.cluster.regions[0], traffic);
              const [, view] = await overviewView.render();
              const texts = selector => [...view.querySelectorAll(selector)].map(one => one.textContent);
              const selectors = ["path.forwarded", ".marker", ".regions td", ".countries td", ".values span"];
              return JSON.stringify(selectors.map(texts)).replace(/\\s/g, " ");
            })"""
        )
        arrows, markers, regions, countries, axes = json.loads(shown)
        assert len(arrows) == 1
        assert "eu-west DNS 40 %, serves 10 %" in markers
        assert regions[regions.index("7 %") + 1] == "3 %"  # of all services, unlike the map
        assert regions[regions.index("98 %") + 1] == "12 %"
        assert countries[1:] == ["us-east 60 %, eu-west 40 %", "us-east 90 %, eu-west 10 %"]
        assert "50 s" in axes


async def test_a_choice_outlasts_refreshes_and_any_address_can_be_looked_up(demo, browser):
    async with opened(browser, demo[1]) as page:
        await page.show("service/www.example.com")
        await page.enter("Country", "JP")
        await page.shows(r"is in .*JP\.")
        await page.browser.look(
            "window.chosen = document.activeElement; window.blinks = 0;"
            "new MutationObserver(() => { blinks += !document.querySelector('.trace .result'); })"
            ".observe(document.querySelector('#main'), {childList: true, subtree: true})"
        )
        await page.refreshed()
        assert await page.browser.look("document.activeElement === chosen"), (
            "an open menu stays open"
        )
        await page.browser.look("chosen.blur()")
        await page.refreshed()
        assert (await page.value("Country"), await page.browser.look("blinks")) == ("JP", 0)

        await page.browser.look(
            f"{{const field = {field('IP address or country')}; field.value = '141.20';"
            "field.form.querySelector('button').focus()}"
        )
        await page.refreshed()
        assert await page.value("IP address or country") == "141.20", (
            "typed text stays without the focus"
        )
        await page.enter("IP address or country", "141.20.0.0/24")
        await page.shows("141.20.0.0/24 gets eu-west")
        await page.enter("Region that is assumed to be down", "eu-west")
        await page.shows("141.20.0.0/24 gets (us-east|ap-south)")
        assert page.browser.errors == []
        await page.enter("IP address or country", "<img src=x>")
        await page.shows("'<img src=x>' is not an IP address")
        await page.enter("Country", "JP")
        await page.shows(r"is in .*JP\.")
        assert await page.value("IP address or country") == "", (
            "a country replaces the address that was looked up"
        )


async def test_every_view_fits_the_viewport_and_passes_accessibility_checks(demo, browser):
    """On a phone and on a desk, in the dark and by day. axe-core looks at each view."""
    async with opened(browser, demo[1]) as page:
        for width, scheme in ((PHONE, "dark"), (DESK, "light")):
            await page.resize(width)
            feature = {"name": "prefers-color-scheme", "value": scheme}
            await page.browser.call("Emulation.setEmulatedMedia", features=[feature])
            for view in VIEWS:
                assert len(await page.show(view)) > 100
                await page.assert_fits(width, view)
                await page.assert_accessible(view)
        assert page.browser.errors == []


async def test_a_region_dies_and_comes_back_while_the_browsers_clock_is_wrong(demo, browser):
    sandbox, address = demo
    out = (sandbox.folder / "out").read_text()
    logs = Path(re.search(r"Logs are in (\S+)", out)[1])
    async with opened(browser, address, OTHER_YEAR) as page:
        await page.shows("No client impact", 40)
        assert "web-1" in await page.show("region/ap-south")
        os.killpg(int((logs / "ap-south.pid").read_text()), signal.SIGKILL)
        await page.shows("region ap-south is down", 15)
        await page.shows("The servers are unknown: no node of ap-south is reporting", 30)
        await page.resize(PHONE)
        await page.assert_fits(PHONE, "a region that is down")
        assert "The servers of ap-south are unknown" in await page.show("servers")
        await page.shows(r", since \d\d:\d\d:\d\d")  # the end of the alarm
        await page.assert_fits(PHONE, "the alarm")
        text = await page.show("overview")
        assert "ap-south is down. Its clients now go to eu-west and us-east." in text
        assert "Clients with a cached DNS answer may still try ap-south" in text

        # Forcing it up is a problem that can be ended with a button.
        set_override(sandbox, target="ap-south", action="up", reason="a mistake")
        await page.shows("gslb undrain ap-south", 30)
        await page.shows(r"override: up ap-south\s+by [^;]+; a mistake")
        await page.browser.look("document.querySelector('.actions:has(code) a').click()")
        await page.shows("End the override of ap-south")
        await page.click("End the override of ap-south")
        await page.shows("The override has ended")

        await page.show("overview")
        os.kill(int((logs / "demo.pid").read_text()), signal.SIGUSR1)
        text = await page.shows("No client impact", 60)
        assert "2001" not in text
        assert page.browser.errors == []


async def test_html_in_override_reason_is_escaped(demo, browser):
    sandbox, address = demo
    evil = "<img src=x onerror=document.title='stolen'>"
    set_override(sandbox, target="ap-south", action="weight", percent=90, reason=evil)
    async with opened(browser, address) as page:
        await page.shows(re.escape(evil))
        assert "stolen" not in await page.browser.look("document.title")
        text = await page.show("overrides/weight:auto/ap-south")
        assert "gslb override weight ap-south auto" in text
        assert page.browser.errors == []


async def test_a_hundred_pages_leave_room_for_everybody_else(demo):
    node, _, token = demo[1].partition("#token=")
    headers = {"Authorization": f"Bearer {token}"}
    connector = aiohttp.TCPConnector(limit=0)
    async with aiohttp.ClientSession(connector=connector, headers=headers) as session:
        pages = [await session.get(f"{node}v1/stream") for _ in range(100)]
        events = [await page.content.readuntil(b"\n\n") for page in pages]
        assert len({json.loads(one.removeprefix(b"data: "))["node"] for one in events}) == 1
        async with session.get(f"{node}healthz") as health:
            assert health.status == 200
        for page in pages:
            page.close()
