"""The dashboard's form for overrides, in a real browser: each button does what it says."""

import contextlib
import json
import re
from urllib.parse import quote

import pytest
import pytest_asyncio

from tests.e2e.support.dashboard import field, new_browser, opened, set_override
from tests.e2e.support.demo import running_demo
from tests.support.clusters.sandbox import Sandbox

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("chromium"),
]

SERVER, REGION = "ap-south/web/web-1", "ap-south"
BUTTON = "document.querySelector('#main button.primary')"
# What the target has, the form's action, and what it has afterwards.
CHANGES = [
    ((), "drain", {"drain"}),
    (("drain",), "drain", {"drain"}),
    (("down",), "drain", {"drain"}),
    (("up", "weight:25"), "drain", {"drain", "weight:25"}),
    (("drain",), "down", {"down"}),
    (("weight:25",), "down", {"down", "weight:25"}),
    (("drain", "weight:25"), "up", {"up", "weight:25"}),
    (("drain",), "weight", {"drain", "weight:50"}),
    (("down", "weight:25"), "weight", {"down", "weight:50"}),
]
# What the target has, the entry of the list whose End… is clicked, and what remains.
ENDINGS = [
    (("weight:25", "drain"), "draining", {"weight:25"}),
    (("drain", "weight:25"), "weight 25", {"drain"}),
    (("down", "weight:25"), "forced down", {"weight:25"}),
    (("weight:25", "up"), "weight 25", {"up"}),
]


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    sandbox = Sandbox(tmp_path_factory.mktemp("forms"))
    with running_demo(sandbox, 5.0) as address:
        yield sandbox, address


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def page(demo, tmp_path_factory):
    async with (
        new_browser(tmp_path_factory.mktemp("forms")) as browser,
        opened(browser, demo[1]) as page,
    ):
        yield page


@pytest.fixture
def sandbox(demo, page):
    yield demo[0]
    give(demo[0], "", ())
    assert page.browser.errors == []


def active(sandbox):
    with contextlib.closing(sandbox.own_socket()) as connection:
        connection.request("GET", "/v1/overrides")
        return json.load(connection.getresponse())["overrides"]


def actions(sandbox):
    return {one["action"] for one in active(sandbox)}


def essentials(sandbox):
    return {(one["action"], one["reason"], one["ends_in_s"]) for one in active(sandbox)}


def give(sandbox, target, wanted):
    """Replace all overrides by these, without an expiry."""
    for one in active(sandbox):
        action = "weight" if one["action"].startswith("weight") else "auto"
        set_override(sandbox, target=one["target"], action=action)
    for action, _, percent in (one.partition(":") for one in wanted):
        set_override(sandbox, target=target, action=action, percent=percent or None, reason="older")


async def show_form(page, action, target):
    await page.browser.look("import('/page/api.js').then(api => api.refreshCluster())")
    return await page.show(f"overrides/{action}/{quote(target, safe='')}")


async def submit(page):
    await page.browser.look(f"{BUTTON}.click()")


async def follow(page, link):
    """Click a link to a form, and wait for that form."""
    await page.browser.look(f"{link}.click(); document.querySelector('#main').replaceChildren()")
    await page.shows("Preview")


async def press(page, key, code, text=""):
    for kind in ("keyDown", "keyUp"):
        await page.browser.call(
            "Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, text=text
        )


async def type_into(page, label, text):
    await page.browser.look(f"{field(label)}.focus(); {field(label)}.select()")
    await press(page, "Backspace", 8)
    await page.browser.call("Input.insertText", text=text)


async def choose(page, label, value):
    await page.browser.look(
        f"{field(label)}.value = {value!r}; {field(label)}.dispatchEvent(new Event('change'))"
    )


@pytest.mark.parametrize("target", [SERVER, REGION])
async def test_each_action_and_its_undo_with_other_overrides_present(sandbox, page, target):
    for case in CHANGES:
        existing, action, expected = case
        give(sandbox, target, existing)
        before = essentials(sandbox)
        text = await show_form(page, action, target)
        replaced = [one for one in existing if one.startswith("weight") == (action == "weight")]
        assert re.findall(r"This replaces the override `(\S+)", text) == replaced, case
        await submit(page)
        text = await page.shows("The override is active|still gets")
        assert action != "up" or "still gets" not in text, "no client is meant to leave"
        assert actions(sandbox) == expected, case
        # A second drain keeps the reason and the later end of the first.
        assert essentials(sandbox) != before or existing == ("drain",), case
        await page.click("Undo")
        await page.shows("Undone")
        assert essentials(sandbox) == before, case


@pytest.mark.parametrize("target", [SERVER, REGION])
async def test_each_end_button_ends_its_own_override(sandbox, page, target):
    for case in ENDINGS:
        existing, label, expected = case
        give(sandbox, target, existing)
        await show_form(page, "up", target)
        items = "[...document.querySelectorAll('.active-overrides li')]"
        await follow(
            page, f"{items}.find(li => li.innerText.includes({label!r})).querySelector('a')"
        )
        assert "This ends the override" in await page.section("preview"), case
        await submit(page)
        await page.shows("The override has ended")
        assert actions(sandbox) == expected, case


@pytest.mark.parametrize(
    ("target", "view", "existing", "expected"),
    [
        (SERVER, f"servers/{quote(SERVER, safe='')}", ("weight:25", "drain"), {"weight:25"}),
        (REGION, "overview", ("weight:25", "drain"), {"weight:25"}),
        (REGION, f"region/{REGION}", ("weight:25",), set()),
    ],
)
async def test_the_end_buttons_of_other_views(sandbox, page, target, view, existing, expected):
    give(sandbox, target, existing)
    await page.browser.look("import('/page/api.js').then(api => api.refreshCluster())")
    await page.show(view)
    await page.shows("End…|End (the )?override…")
    links = "[...document.querySelectorAll('#main a:not(.active-overrides a)')]"
    await follow(page, f"{links}.find(link => link.innerText.startsWith('End'))")
    await submit(page)
    await page.shows("The override has ended")
    assert actions(sandbox) == expected


async def test_an_override_that_does_not_exist_can_not_be_ended(sandbox, page):
    give(sandbox, REGION, ["weight:25"])
    assert "ap-south has no drain or force override" in await show_form(page, "auto", REGION)
    assert await page.browser.look(f"{BUTTON}.disabled")


async def test_an_empty_weight_is_not_sent_and_enter_submits(sandbox, page):
    await show_form(page, "weight", REGION)
    await type_into(page, "Weight in percent", "")
    await press(page, "Enter", 13, "\r")
    assert "gslb override" not in await page.shows("Enter a weight")
    assert await page.browser.look(f"{BUTTON}.disabled")
    assert actions(sandbox) == set()
    await type_into(page, "Weight in percent", "12.5")
    await press(page, "Enter", 13, "\r")
    await page.shows("The override is active|still gets")
    assert actions(sandbox) == {"weight:12.5"}


async def test_another_target_or_action_keeps_the_reason_and_the_duration(sandbox, page):
    await show_form(page, "drain", "eu-west")
    await type_into(page, "Reason", "Ada's 2 h test")
    await choose(page, "Duration", "8h")
    await choose(page, "Target", REGION)
    await page.shows("gslb drain ap-south --for 8h")
    await choose(page, "Action", "down")
    await page.shows("""gslb override force down ap-south --for 8h --reason 'Ada'"'"'s 2 h test'""")
    await submit(page)
    await page.shows("The override is active|still gets")
    [override] = active(sandbox)
    assert (override["reason"], round(override["ends_in_s"] / 3600)) == ("Ada's 2 h test", 8)


async def test_the_url_opens_only_the_action_and_the_target_that_it_names(sandbox, page):
    assert "There is no action “undrain”" in await show_form(page, "undrain", SERVER)
    assert await page.browser.look(f"{BUTTON} === null")
    await follow(page, "document.querySelector('.choices a[href*=down]')")
    await page.shows(f"gslb override force down {SERVER} ")
    # as typed from a command, with plain slashes
    assert f"gslb drain {SERVER} " in await page.show(f"overrides/drain/{SERVER}")
    assert "1 of 9 servers match" in await page.show(f"servers/{SERVER}")


# Holds the requests for previews, or those for changes, until `release()`. Counts the changes.
HOLD = """(previews => {
  const realFetch = fetch, {promise, resolve} = Promise.withResolvers();
  window.changes = 0;
  window.release = () => { fetch = realFetch; resolve(); };
  fetch = async (address, options) => {
    if (address.endsWith("/overrides")) changes += 1;
    if (address.includes("/overrides") && address.includes("dry_run") === previews) await promise;
    return realFetch(address, options);
  };
})"""


async def test_a_form_that_is_being_replaced_sends_nothing_and_loses_nothing(sandbox, page):
    await show_form(page, "drain", "eu-west")
    await page.browser.look(f"{HOLD}(true)")
    await choose(page, "Action", "down")
    await choose(page, "Target", REGION)
    await page.until("main.ariaBusy")
    await type_into(page, "Reason", "in a hurry")
    await press(page, "Enter", 13, "\r")
    assert await page.browser.look("release(); changes") == 0
    await page.shows("gslb override force down ap-south --for 2h --reason 'in a hurry'")


async def test_the_progress_of_a_change_from_its_request_until_somebody_ends_it(sandbox, page):
    await show_form(page, "drain", SERVER)
    await page.browser.look(f"{HOLD}(false)")
    await submit(page)
    text = await page.text()
    await page.browser.look("release()")
    assert "Waiting for edge-1 to confirm" in text
    await page.shows("The override is active")
    set_override(sandbox, target=SERVER, action="auto")
    assert "Undo" not in await page.shows("The override is no longer active")
    await page.until(f"!{BUTTON}.disabled")


async def test_the_list_gives_the_result_of_the_health_checks(sandbox, page):
    give(sandbox, REGION, ["drain"])
    await show_form(page, "auto", REGION)
    await page.shows("no expiry; checks OK")


# Delays each preview until the override is set, as a busy node may.
LATE_PREVIEWS = """{
  const realFetch = fetch, {promise, resolve} = Promise.withResolvers();
  window.latePreview = new Promise(done => {
    fetch = async (address, options) => {
      if (!address.includes("/overrides")) return realFetch(address, options);
      if (!address.includes("dry_run")) return realFetch(address, options).finally(resolve);
      window.isPreviewHeld = true;
      await promise;
      fetch = realFetch;
      const body = await (await realFetch(address, options)).json();
      setTimeout(done);
      return {ok: true, json: () => body};
    };
  });
}; null"""


async def test_an_open_preview_learns_of_a_failing_region_and_keeps_its_warning(sandbox, page):
    """The other tests may run later. They change only ap-south, which no service depends on."""
    warning = "us-east would get clients, and fails the requests for"
    await show_form(page, "drain", "eu-west")
    await page.shows("Enough capacity", 40)
    await page.browser.look("document.querySelector('[aria-label=\"Errors: us-east\"]').click()")
    assert "Enough capacity" not in await page.shows("Refused by a safety rule", 60)
    assert await page.browser.look(f"{BUTTON}.disabled")

    # One server may go, although that sends some clients to the failing region.
    await show_form(page, "drain", "eu-west/web/web-1")
    await page.shows(warning, 40)
    assert "us-east fails requests" in await page.section("preview-map")
    await page.browser.look(LATE_PREVIEWS)
    await type_into(page, "Reason", "a new kernel")
    await page.until("window.isPreviewHeld")  # An earlier one may still have been under way.
    await submit(page)
    await page.shows("The override is active")
    await page.browser.look("latePreview")
    assert warning in await page.section("preview")

    set_override(sandbox, target="eu-west/web/web-2", action="drain")
    text = await show_form(page, "drain", "eu-west/web/web-3")
    assert "Refused by a safety rule" in text and "No usable server is left in eu-west/web" in text
    await page.browser.look("document.querySelector('[aria-label=\"Repair: us-east\"]').click()")


async def test_a_maintenance_is_started_at_its_service_and_ended_from_the_list(sandbox, page):
    await page.show("service/www.example.com")
    await page.browser.look("document.querySelector('#main a[href^=\"#maintenance/\"]').click()")
    await page.shows("You may stop the servers|Keep .* running")
    await page.enter("Excepted networks", "10.0.7.0/24")
    await page.shows("--for 30m --except 10.0.7.0/24")
    await page.assert_accessible("maintenance")
    await page.click("Start maintenance")
    await page.shows("in maintenance")
    assert actions(sandbox) == {"maintenance"}

    await page.show("overrides")
    await page.browser.look("document.querySelector('.active-overrides a.button').click()")
    await page.shows("reach the servers again")
    await page.click("End maintenance")
    await page.shows("No active overrides")
    assert actions(sandbox) == set()
