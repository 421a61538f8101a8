// The frame of the dashboard: navigation, sign-in, and when to render a view again.
import { clock, h, icon } from "/page/draw.js";
import {
  NoResponse,
  countries,
  forgetToken,
  get,
  isUnauthorized,
  loadClients,
  nodeTime,
  signIn,
  start,
  state,
  subscribe,
} from "/page/api.js";
import { navigate, nodeCount, notFound } from "/page/components.js";
import { update } from "/page/update.js";
import { overviewView } from "/page/overview.js";
import { serviceView } from "/page/service.js";
import { regionView } from "/page/region.js";
import { serversView } from "/page/servers.js";
import { nodesView } from "/page/nodes.js";
import { maintenanceView } from "/page/maintenance.js";
import { overridesView } from "/page/overrides.js";
import { timelineView } from "/page/timeline.js";
import { reportView } from "/page/report.js";

// By the first segment of the URL fragment. `render` takes the other segments, and returns the
// content. A view is rendered again after `refresh_ms`, and unless it `isCostly`, at once when
// clients move. A view without `refresh_ms` only changes through its `onClusterUpdate`. One without a
// `title` isn't in the header.
const VIEWS = {
  overview: overviewView,
  service: serviceView,
  region: regionView,
  servers: serversView,
  nodes: nodesView,
  overrides: overridesView,
  maintenance: maintenanceView,
  time: timelineView,
  report: reportView,
};
const TOKEN_FRAGMENT = /^#token=(\S+)/;
// A view whose refresh is this much overdue says how old it is.
const LATE_MS = 5000;
const PRESS_MAX_MS = 3000;
const CLICK_MS = 200;

const main = document.getElementById("main");

// A page without a token loses its access when the cluster gets its first operator.
const whyRevoked = () => (state.user.name ? "Your token is no longer valid" : "");

function currentRoute() {
  const [name, ...segments] = location.hash.slice(1).split("/");
  return { name: name || "overview", segments };
}

const unknownView = (name) => ({
  render: () => notFound("view", name, Object.keys(VIEWS), (view) => `#${view}`),
});

const viewOf = (name) => (Object.hasOwn(VIEWS, name) ? VIEWS[name] : unknownView(name));

// The route that looks up a URL, or else a client such as an IP address.
function lookupRoute(text) {
  const encoded = encodeURIComponent(text);
  if (!text.includes("://")) return `service/${state.service}/${encoded}`;
  const host = URL.parse(text)?.hostname;
  const service = state.services.find(({ name }) => name === host)?.name ?? state.service;
  return `service/${service}///${encoded}`;
}

// The search field finds a country, a region or a service. Any other text is looked up. The key "/"
// focuses it.
function searchField() {
  const routes = new Map();
  const suggestions = h("datalist", { id: "suggestions" });
  const fillSuggestions = async () => {
    await loadClients(state.service).catch(() => {});
    routes.clear();
    for (const { name, code } of countries(state.service)) routes.set(name, `overview/${code}`);
    for (const { name } of state.services) routes.set(name, `service/${name}`);
    for (const { name } of state.cluster.regions) routes.set(name, `region/${name}`);
    suggestions.replaceChildren(...[...routes.keys()].map((value) => h("option", { value })));
  };
  const open = (route) => {
    field.value = "";
    navigate(route);
  };
  const field = h("input.search", {
    type: "search",
    list: "suggestions",
    placeholder: "Name or IP  /",
    "aria-label": "Search for a country, region, service, IP address or URL",
    onfocus: fillSuggestions,
    onkeydown: (event) => {
      const text = field.value.trim();
      if (event.key !== "Enter" || !text) return;
      open(routes.get(text) ?? routes.get(text.toLowerCase()) ?? lookupRoute(text));
    },
    // Only for a chosen suggestion: who has typed "region-1" may be about to add a 2.
    oninput: ({ inputType = "insertReplacementText" }) => {
      const isChosen = inputType === "insertReplacementText";
      if (isChosen && routes.has(field.value)) open(routes.get(field.value));
    },
  });
  return [field, suggestions];
}

function createHeader() {
  const links = Object.entries(VIEWS)
    .filter(([, view]) => view.title)
    .map(([name, view]) => h("a", { href: `#${name}` }, view.title));
  const header = document.getElementById("head");
  header.replaceChildren(
    h("a.brand", { href: "#overview" }, "gslb"),
    h("nav", { "aria-label": "Views" }, links),
    ...searchField(),
    h("span", { id: "node-count" }),
    h("time.clock", {}, h("span", { id: "clock" }), h("small", {}, " UTC")),
  );
}

// An unchanged element keeps the focus, and a screen reader doesn't announce it again.
function replaceIfChanged(parent, ...content) {
  const fresh = h("div", {}, content);
  if (fresh.innerHTML !== parent.innerHTML) update(parent, [...fresh.childNodes]);
}

// The impact on clients if there is one, or else the worst problem if it pages.
const worstNews = ({ impact, problems }) =>
  [impact, ...problems].find(({ level }) => level === "page");

function titleStatus(cluster) {
  if (state.isRevoked) return "? signed out";
  if (state.unreachableSince) return `? ${cluster.node} is not responding`;
  const worst = worstNews(cluster);
  if (worst) return `✕ ${worst.component ?? worst.text}`;
  return cluster.ok ? "✓ healthy" : "? unknown";
}

const isLate = ({ refresh_ms }) =>
  main.className !== "signin" &&
  !main.ariaBusy &&
  performance.now() - renderedAt > refresh_ms + LATE_MS;

// Says why the view is out of date, and since when, if it is.
function ageWarning(view) {
  const warning = (reason, since_ms) =>
    h(
      "p.alarm",
      { role: "alert" },
      icon("unknown"),
      `${reason}: showing data from ${clock(since_ms)}`,
    );
  if (state.unreachableSince) {
    return warning(`${state.cluster.node} is not responding`, state.unreachableSince);
  }
  return isLate(view) && warning("This view is waiting for an update", renderedTime_ms);
}

// The banner above the view, if any. A current overview has the same information in its heading.
function alarm(view) {
  const isInHeading = main.querySelector("section.summary") && !isLate(view);
  if (state.unreachableSince || !worstNews(state.cluster) || isInHeading) return null;
  const { text, cause, since_unix_s } = state.cluster.impact;
  const since = since_unix_s ? `, since ${clock(since_unix_s * 1000)}` : "";
  const sentences = [`${text || "Unknown"}${since}`, cause].filter(Boolean);
  return h("a.alarm", { href: "#overview" }, icon("page"), sentences.join(". "));
}

function updateHeader() {
  const { name } = currentRoute();
  document.title = `${titleStatus(state.cluster)} – gslb`;
  for (const link of document.querySelectorAll("#head nav a")) {
    link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
  }
  const view = viewOf(name);
  const isHeard = !state.isRevoked && !state.unreachableSince;
  const banners = !state.isRevoked && [ageWarning(view), alarm(view)];
  replaceIfChanged(document.getElementById("alarm"), banners);
  replaceIfChanged(document.getElementById("node-count"), isHeard && nodeCount());
  document.getElementById("clock").textContent = clock(nodeTime());
}

function signOut() {
  forgetToken();
  location.reload();
}

function sessionControls() {
  const { name, may_operate } = state.user;
  if (name) return [`Signed in as ${name}. `, h("button.more", { onclick: signOut }, "Sign out")];
  return [
    may_operate ? "" : "You have read-only access. ",
    h("button.more", { onclick: () => showSignIn() }, "Sign in"),
  ];
}

function createFooter() {
  const footer = document.getElementById("foot");
  footer.replaceChildren(h("p", {}, `Data from ${state.cluster.node}. `, sessionControls()));
}

// A click is lost if its target is replaced between press and release.
let pressedUntil = 0;
addEventListener("pointerdown", () => {
  pressedUntil = performance.now() + PRESS_MAX_MS;
});
for (const release of ["pointerup", "pointercancel"]) {
  addEventListener(release, () => {
    pressedUntil = performance.now() + CLICK_MS;
  });
}
const isPressed = () => performance.now() < pressedUntil;

let latestRender = 0;
let finishedRender = 0;
let attemptedAt = 0;
let renderedAt = 0;
let renderedTime_ms = 0; // `renderedAt` by the node's clock
let isOutdated = false;

// Renders the current view in one step, once it has all its data, so that nothing flickers.
// `reason` is "navigation", "selection" (by the user, within the view) or "refresh".
async function render(reason) {
  if (state.isRevoked) return showSignIn(whyRevoked());
  const { name, segments } = currentRoute();
  const thisRender = ++latestRender;
  isOutdated = false;
  // The previous view stays, faded, until this one is ready.
  if (reason === "navigation") main.ariaBusy = "true";
  updateHeader();
  let content = null;
  try {
    content = await viewOf(name).render(...segments);
  } catch (error) {
    if (isUnauthorized(error)) return showSignIn();
    // Without a response, the last data is better than none. The header says how old it is.
    if (reason !== "refresh" || !(error instanceof NoResponse)) {
      content = [h("h1", {}, "This view could not be loaded"), h("p", {}, `${error.message}.`)];
    }
  }
  if (thisRender !== latestRender) return; // Another view was requested in the meantime.
  finishedRender = thisRender;
  attemptedAt = performance.now();
  main.ariaBusy = null;
  if (!content) return;
  if (reason === "refresh" && isPressed()) {
    isOutdated = true;
    return;
  }
  renderedAt = attemptedAt;
  renderedTime_ms = nodeTime();
  main.className = `view-${name}`;
  update(main, content, { keepFields: reason !== "navigation" });
  updateHeader();
}

// Called with each change of the state, and without an argument by a timer.
function refresh(change) {
  updateHeader();
  if (main.className === "signin") return;
  if (change === "revoked") return showSignIn(whyRevoked());
  const view = viewOf(currentRoute().name);
  if (change === "cluster") view.onClusterUpdate?.();
  if ((change === "steering" || change === "loaded") && !view.isCostly) isOutdated = true;
  const isDue =
    view.refresh_ms && (isOutdated || performance.now() - attemptedAt >= view.refresh_ms);
  const isRendering = finishedRender !== latestRender;
  if (isDue && !isRendering && !state.unreachableSince && !document.hidden && !isPressed()) {
    render("refresh");
  }
}

function showSignIn(message = "") {
  // A view that is still loading must not replace the form.
  latestRender += 1;
  finishedRender = latestRender;
  const field = h("input", {
    type: "password",
    autocomplete: "current-password",
    "aria-label": "Token",
    placeholder: "gslb_…",
  });
  const submit = async (event) => {
    event.preventDefault();
    try {
      await signIn(field.value.trim());
      location.reload();
    } catch (error) {
      showSignIn(error.message);
    }
  };
  const button = h("button.button.primary", {}, "Sign in");
  main.ariaBusy = null;
  main.className = "signin";
  main.replaceChildren(
    h("h1", {}, "Sign in"),
    h(
      "form",
      { onsubmit: submit },
      h("p.sentence.big", {}, "Your token: ", field, " ", button),
      message && h("p", { role: "alert" }, icon("ticket"), ` ${message}.`),
      h(
        "p.muted",
        {},
        "`gslb init` has put a token into access.json, and `gslb demo` prints a link with one. ",
        "`gslb generate token NAME` creates a token, and prints what to add to gslb.yaml.",
      ),
    ),
  );
  field.focus();
}

async function initialize() {
  const token = location.hash.match(TOKEN_FRAGMENT)?.[1];
  let refusal = "";
  if (token) {
    // `gslb demo` prints such a URL. The token must not stay in the address bar.
    history.replaceState(null, "", "#overview");
    await signIn(token).catch((error) => {
      refusal = error.message;
    });
  }
  try {
    state.user = await get("/session");
    await start();
  } catch (error) {
    if (isUnauthorized(error)) return showSignIn(refusal);
    main.replaceChildren(
      h("h1", {}, "This node is not responding"),
      h("p", {}, `${error.message}. `, h("a", { href: "/" }, "Try again")),
    );
    return;
  }
  createHeader();
  createFooter();
  subscribe(refresh);
  setInterval(refresh, 500);
  addEventListener("selection", () => render("selection"));
  addEventListener("hashchange", () => {
    if (TOKEN_FRAGMENT.test(location.hash)) return;
    render("navigation");
    scrollTo(0, 0);
  });
  // A browser may suspend a hidden tab. Its title then can't follow the cluster.
  document.addEventListener("freeze", () => {
    document.title = "gslb";
  });
  if (refusal) showSignIn(refusal);
  else render("navigation");
}

// A URL that differs only in its fragment doesn't load an open tab again.
addEventListener("hashchange", () => {
  if (TOKEN_FRAGMENT.test(location.hash)) location.reload();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || /INPUT|SELECT/.test(document.activeElement.tagName)) return;
  event.preventDefault();
  document.querySelector(".search")?.focus();
});
initialize();
