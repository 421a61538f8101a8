// Components that several views share.
import { count, dateTime, duration, h, icon, latency, percent, plot } from "/page/draw.js";
import { nodeTime, state } from "/page/api.js";

// A larger share of failed requests is highlighted.
export const ERROR_RATE_MAX = 0.01;

// The two error rates: see docs/concepts/glossary.md.
export const AT_SERVERS = "Errors at the servers";
export const SEEN_BY_CLIENTS = "Errors seen by clients";
// The time that the traffic of `state.cluster` covers.
export const PERIOD = "last 10 s";

export const link = (href, text, classes = "") => h(`a${classes}`, { href }, text);

export const regionLink = (name) => link(`#region/${name}`, name);

/** The URL of the form that sets an override. The action "auto" removes one. */
export const overrideUrl = (action, target) => `#overrides/${action}/${encodeURIComponent(target)}`;

/** The URL of the form that ends an active override. A target may have both a state and a weight. */
export const endUrl = (override) =>
  override.action === "maintenance"
    ? `#maintenance/${override.target.split("@")[0]}`
    : overrideUrl(override.action.startsWith("weight") ? "weight:auto" : "auto", override.target);

export const section = (className, title, aside, ...content) =>
  h(
    `section.${className}`,
    { "aria-label": title },
    h("header", {}, h("h2", {}, title), aside),
    content,
  );

/** Explains the mark of `clientShare`, if any of these rows or figures has it. */
export const estimateNote = (rows) =>
  rows.some((row) => row.isEstimate) &&
  h("p.muted", {}, "≈ Estimated from a built-in sample: too few real clients are known.");

export const notice = (iconName, ...content) =>
  h("p.notice", {}, icon(iconName), h("span", {}, content));

/** A view for a name in the URL that doesn't exist, with links to those that do. */
export function notFound(kind, name, names, urlOf) {
  const [visible, moreButton] = collapse(kind, names, 30);
  const items = visible.map((one) => h("li", {}, link(urlOf(one), one)));
  return [
    h("header.title", {}, h("h1", {}, `There is no ${kind} “${name}”`)),
    section("choices", `The ${kind}s`, null, h("ul", {}, items), moreButton),
  ];
}

export const highlightIf = (isHighlighted, text) =>
  h(isHighlighted ? "span.highlight" : "span", {}, text);

/** A point in time, with its date unless that is today. */
export const timestamp = (unix_s, withSeconds = false) =>
  dateTime(unix_s * 1000, nodeTime(), withSeconds);

/** How long ago something began, and when. */
export function elapsed(unix_s) {
  if (!unix_s) return null;
  return h(
    "time",
    { datetime: new Date(unix_s * 1000).toISOString() },
    duration(nodeTime() - unix_s * 1000),
    h("small", {}, `since ${timestamp(unix_s)}`),
  );
}

/** A drop-down menu. Each option is a value, or a pair of value and text. */
export const dropdown = (label, options, selected, onChange) =>
  h(
    "select",
    { "aria-label": label, onchange: (event) => onChange(event.target.value) },
    options.map((option) => {
      const [value, text] = Array.isArray(option) ? option : [option, option];
      return h("option", { value, selected: value === selected }, text);
    }),
  );

export function navigate(route) {
  location.hash = route;
}

const notifySelection = () => dispatchEvent(new Event("selection"));

/** Stores a selection within a view in the URL, so it survives refreshes and can be shared. */
export function select(view, ...segments) {
  const route = [view, ...segments.map(encodeURIComponent)].join("/").replace(/\/+$/, "");
  history.replaceState(null, "", `#${route}`);
  notifySelection();
}

// The names of the lists that the user has expanded in the current view.
const expandedLists = new Set();
addEventListener("hashchange", () => expandedLists.clear());

/** Returns the first `limit` rows and a button that expands the list, or all rows and null. */
export function collapse(name, rows, limit, moreLabel = "more") {
  if (rows.length <= limit || expandedLists.has(name)) return [rows, null];
  const expand = () => {
    expandedLists.add(name);
    notifySelection();
  };
  const button = h(
    "button.more",
    { onclick: expand },
    `${count(rows.length - limit)} ${moreLabel}`,
  );
  return [rows.slice(0, limit), button];
}

/** Content that the user can unfold. It stays open when the view is rendered again. */
export function disclosure(name, title, content) {
  const ontoggle = ({ target }) => expandedLists[target.open ? "add" : "delete"](name);
  return h(
    "details",
    { open: expandedLists.has(name), ontoggle },
    h("summary", {}, title),
    content,
  );
}

const cellSelector = (tag, classes) => (classes ? `${tag}.${classes}` : tag);

function tableHeading([title, , classes]) {
  const content = title.startsWith("~") ? h("span.visually-hidden", {}, title.slice(1)) : title;
  return h(cellSelector("th", classes), { scope: "col" }, content);
}

function tableRow(columns, row) {
  const cells = columns.map(([, renderCell, classes], index) => {
    if (index === 0) return h(cellSelector("th", classes), { scope: "row" }, renderCell(row));
    return h(cellSelector("td", classes), {}, renderCell(row));
  });
  return h("tr", {}, cells);
}

/**
 * A table. Each column is [title, function that renders a cell, CSS classes]; false omits a column.
 * A title that begins with "~" is for screen readers only. Rows beyond `limit` are collapsed
 * behind a button such as "16 more".
 */
export function table(caption, allColumns, rows, { limit = Infinity, moreLabel } = {}) {
  const columns = allColumns.filter(Boolean);
  const [visibleRows, moreButton] = collapse(caption, rows, limit, moreLabel);
  const head = h("thead", {}, h("tr", {}, columns.map(tableHeading)));
  const bodyRows = visibleRows.map((row) => tableRow(columns, row));
  const container = h(
    "div.table",
    {},
    h("table", {}, h("caption", {}, caption), head, h("tbody", {}, bodyRows)),
    moreButton,
  );
  // A table that overflows must be focusable, so that the keyboard can scroll it.
  new ResizeObserver(() => {
    container.tabIndex = container.scrollWidth > container.clientWidth ? 0 : -1;
  }).observe(container);
  return container;
}

export function regionIcon(region) {
  if (region.state !== "up") return icon(region.state);
  if (region.problem) return icon(region.problem.level);
  return icon(region.weight < 1 ? "weight" : "up");
}

/** The result of a server's last check, or what each node reports if they disagree. */
export const lastCheck = (server) =>
  Object.entries(server.node_states)
    .map(([node, serverState]) => `${node} reports ${serverState}`)
    .join("; ") || server.reason;

export const isFailing = (server) => server.error_rate > ERROR_RATE_MAX;

export const serverTarget = (server) => `${server.region}/${server.pool}/${server.server}`;

/** The target of an override may have the wildcards * and ?, which match within one of its parts. */
export function targetPattern(target) {
  const source = target
    .replace(/[^\w*?]/g, "\\$&")
    .replaceAll("*", "[^@/]*")
    .replaceAll("?", "[^@/]");
  return new RegExp(`^${source}$`);
}

// By list of overrides: those of pools and servers with their patterns, the newest first.
const serverOverrides = new WeakMap();

// The override of a server's weight or else of its state. Its own precedes that of its pool.
function overrideOf(server, { isWeight }) {
  const { overrides } = state.cluster;
  if (!serverOverrides.has(overrides)) {
    const withPatterns = overrides
      .filter(({ target }) => target.includes("/"))
      .toSorted((a, b) => b.since_unix_s - a.since_unix_s)
      .map((override) => [override, targetPattern(override.target)]);
    serverOverrides.set(overrides, withPatterns);
  }
  const candidates = serverOverrides.get(overrides);
  const find = (name) =>
    candidates.find(
      ([{ action }, pattern]) => action.startsWith("weight") === isWeight && pattern.test(name),
    )?.[0];
  return find(serverTarget(server)) ?? find(`${server.region}/${server.pool}`);
}

// A server's configured weight, and the share of it that an override leaves.
function serverWeight(server) {
  const override = overrideOf(server, { isWeight: true });
  return [
    link(overrideUrl("weight", serverTarget(server)), count(server.weight)),
    override && [" × ", link(endUrl(override), `${override.action.split(":")[1]} %`, ".highlight")],
  ];
}

function serverOverrideLink(server) {
  const override = overrideOf(server, { isWeight: false });
  if (override) return link(endUrl(override), "End…");
  return link(overrideUrl("drain", serverTarget(server)), "Drain…");
}

/** A column with an error rate. */
export const errorColumn = (title, rateOf, classes = "") => [
  title,
  (row) => highlightIf(rateOf(row) > ERROR_RATE_MAX, percent(rateOf(row))),
  `number.error-rate${classes}`,
];

/** The columns that all tables of servers have. */
export const SERVER = {
  weight: ["Weight", serverWeight, "number"],
  active: ["Active", (server) => count(server.active_requests), "number.desktop-only"],
  rate: ["Requests/s", (server) => count(server.requests_per_s), "number.desktop-only"],
  errors: errorColumn(AT_SERVERS, (server) => server.error_rate),
  p95: ["p95", (server) => latency(server.p95_s), "number.desktop-only"],
  override: ["~Override", serverOverrideLink, "action"],
};

// The first word may be a name, such as eu-west, which must keep its case.
export const sentence = (text) => text && `${text}.`;

/** Says that a problem is only the last word of nodes that are no longer heard. */
export const staleNote = ({ stale, nodes }) =>
  stale && `No recent report from ${nodes.join(", ")}: this may be resolved.`;

/** A notice for each of the worst problems, and a button for the others. */
export function problemNotices(problems) {
  const [visible, moreButton] = collapse("problems", problems, 3);
  const since = (problem) => ` Since ${timestamp(problem.since_unix_s)}. `;
  return [
    visible.map((one) => notice(one.level, sentence(one.text), since(one), staleNote(one))),
    moreButton && h("p.sentence", {}, moreButton),
  ];
}

const ACTION_LABELS = {
  drain: "draining",
  down: "forced down",
  up: "forced up",
  pause: "paused",
  maintenance: "in maintenance",
};

export const actionLabel = (action) => ACTION_LABELS[action] || `${action.replace(":", " ")} %`;

function overrideItem(override) {
  const expiry = override.until_unix_s ? `until ${timestamp(override.until_unix_s)}` : "no expiry";
  return h(
    "li",
    {},
    icon(override.action === "drain" ? "draining" : "override"),
    h(
      "div",
      {},
      h("b", {}, override.target),
      ` ${actionLabel(override.action)}`,
      h("p", {}, h("strong", {}, override.author), override.reason && `: ${override.reason}`),
      h(
        "small",
        {},
        `since ${timestamp(override.since_unix_s)}, `,
        expiry,
        override.health && `; ${override.health}`,
      ),
    ),
    override.action !== "pause" && link(endUrl(override), "End…", ".button"),
  );
}

export function activeOverrides(aside = null) {
  const overrides = state.cluster.overrides;
  const content = overrides.length
    ? h("ul", {}, overrides.map(overrideItem))
    : h("p.empty", {}, "No active overrides.");
  return section("active-overrides", "Active overrides", aside, content);
}

const EVENT_ROWS = 60;
const EVENT_ICONS = { override: "override", clients: "moved" };

export function eventIconName(event) {
  if (EVENT_ICONS[event.kind]) return EVENT_ICONS[event.kind];
  if (event.kind === "problem" && event.state === "began") {
    return event.details.alert_level === "page" ? "page" : "ticket";
  }
  if (event.kind === "spillover" && event.state === "active") return "moved";
  if (["up", "serving", "resolved", "ended"].includes(event.state)) return "ok";
  if (["down", "failed"].includes(event.state)) return "down";
  return "change";
}

/** A time in the form that the timeline's URL has. */
export const isoTime = (unix_ms) => new Date(unix_ms).toISOString().slice(0, 19);

export function eventItem(event, withSeconds) {
  const reporter = event.nodes > 1 ? `${event.nodes} nodes` : event.node;
  const author = event.author && `by ${event.author}`;
  const details = [author, event.details?.reason, reporter].filter(Boolean).join("; ");
  return h(
    "li",
    {},
    link(`#time/${isoTime(event.at * 1000)}`, h("time", {}, timestamp(event.at, withSeconds))),
    icon(eventIconName(event)),
    h("div", {}, event.text, h("small", {}, details)),
  );
}

/** A list of events. `events` is null if the node can't read its history. */
export function eventList(events, title, { aside = null, withSeconds = false } = {}) {
  const wrap = (content) => section("events", title, aside, content);
  if (events === null) return wrap(h("p.empty", {}, "Unknown: the history can't be read."));
  if (!events.length) return wrap(h("p.empty", {}, "No events."));
  const [visible, moreButton] = collapse("events", events, EVENT_ROWS);
  const items = visible.map((event) => eventItem(event, withSeconds));
  return wrap([h("ol", {}, items), moreButton]);
}

/** How many nodes are reporting. Without this, a healthy status would mean little. */
export function nodeCount() {
  const { nodes, node, isolation_reason } = state.cluster;
  const missing = state.cluster.missing.map((entry) => entry.node);
  const text = isolation_reason
    ? `only ${node}: ${isolation_reason}`
    : `${nodes.reporting} of ${nodes.expected} nodes report`;
  const missingNames =
    missing.length > 2 ? `${missing[0]} and ${missing.length - 1} more` : missing.join(" and ");
  return h(
    "a.node-count",
    { href: "#nodes", title: missing.length ? `Missing: ${missing.join(", ")}` : null },
    icon(missing.length > 0 || isolation_reason ? "ticket" : "up", { decorative: true }),
    text,
    missing.length > 0 && h("span.large-only", {}, `, not ${missingNames}`),
  );
}

/**
 * A chart of a series of `state.recent`; null until that has been fetched. The series is some
 * seconds old, so the `current` value is added, and the chart ends at the figure beside it.
 */
export function recentPlot(values, current, scale) {
  if (!state.recent) return null;
  const times = values ? state.recent.times : [];
  const end = Math.max(state.cluster.at, state.recent.to_unix_s);
  return plot([...(values ?? []), current], [...times, end], end, scale);
}
