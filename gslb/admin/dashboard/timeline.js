// The timeline: events, errors, latency and requests by region, on one time axis.
// Every point in time has its own URL.
//
// A `range` is the time that is shown: {from, to, span} in milliseconds.
import {
  SCALES,
  axisTop,
  chart,
  clamp,
  clock,
  count,
  counted,
  h,
  icon,
  latency,
  percent,
  valueAxis,
} from "/page/draw.js";
import { get, nodeTime, state } from "/page/api.js";
import {
  ERROR_RATE_MAX,
  SEEN_BY_CLIENTS,
  collapse,
  disclosure,
  eventIconName,
  eventItem,
  eventList,
  isoTime,
  link,
  navigate,
  notice,
  section,
  timestamp,
} from "/page/components.js";

const SPANS = [
  { span_s: 180, tick_s: 30, title: "3 min" },
  { span_s: 900, tick_s: 180, title: "15 min" },
  { span_s: 3600, tick_s: 600, title: "1 h" },
  { span_s: 21600, tick_s: 3600, title: "6 h" },
  { span_s: 86400, tick_s: 14400, title: "24 h" },
];
const DEFAULT_SPAN_S = 900;
const REGION_ROWS = 6;
const INCIDENT_ROWS = 10;
const EVENTS_MAX = 1000; // before those of several nodes are merged
// The node reads the whole range for each refresh, so a longer one is refreshed less often.
const REFRESH_MIN_MS = 5000;
const REFRESH_MAX_MS = 60_000;
const REFRESHES_PER_SPAN = 400;
// Events that are closer than this fraction of the axis share one mark.
const MARK_DISTANCE_MIN = 0.016;
const KEY_STEPS = { ArrowLeft: -1, ArrowRight: 1, PageUp: -20, PageDown: 20 };

// The position of a time on the axis, from 0 to 1.
const position = (range, unix_s) => (unix_s * 1000 - range.from) / range.span;

const showsSeconds = (range) => range.span < 600_000;

// A shared mark has the icon of its first event, unless another one is "down".
function eventMarks(events, range) {
  const marks = [];
  for (const event of events) {
    const x = position(range, event.at);
    const iconName = eventIconName(event);
    const previous = marks.at(-1);
    if (!previous || x - previous.x >= MARK_DISTANCE_MIN) marks.push({ x, iconName });
    else if (iconName === "down") previous.iconName = iconName;
  }
  return marks.map((mark) => h("i.mark", { "--x": mark.x }, icon(mark.iconName)));
}

function variation(values) {
  const numbers = values.map((value) => value ?? 0);
  return Math.max(...numbers) - Math.min(...numbers);
}

// Returns the rows of charts, and a function that shows their values at an index of the series.
function chartRows(series, range) {
  const positions = series.times.map((time) => position(range, time));
  const readouts = [];
  const row = (title, format, values, classes, scale, top = axisTop(values, scale)) => {
    const readout = h("span.number");
    readouts.push({ readout, format, values });
    return h(
      `div.row${classes}`,
      {},
      h("span.label", {}, title),
      h("div", {}, valueAxis(top, scale), chart(values, positions, top)),
      readout,
    );
  };
  const showValues = (index) => {
    for (const { readout, format, values } of readouts) {
      readout.textContent = format(values[index] ?? null);
    }
  };

  const isFailing = series.error_rate.some((share) => share > ERROR_RATE_MAX);
  const rows = [
    h("h2", {}, "All services and regions"),
    row(SEEN_BY_CLIENTS, percent, series.error_rate, isFailing ? ".failing" : "", SCALES.share),
    row("p95", latency, series.p95_s, "", SCALES.latency),
    h("h2", {}, "Requests/s by region"),
  ];
  const regions = Object.entries(series.regions).sort((a, b) => variation(b[1]) - variation(a[1]));
  const regionTop = axisTop(Object.values(series.regions).flat(), SCALES.rate);
  for (const [name, values] of regions.slice(0, REGION_ROWS)) {
    rows.push(row(name, count, values, ".clients", SCALES.rate, regionTop));
  }
  if (regions.length > REGION_ROWS) {
    rows.push(h("p.empty", {}, `${regions.length - REGION_ROWS} other regions changed less.`));
  }
  if (series.queries_per_s?.some((rate) => rate !== null)) {
    rows.push(
      h("h2", {}, "DNS queries/s"),
      row("All edges", count, series.queries_per_s, ".clients", SCALES.rate),
    );
  }
  return { rows, showValues };
}

function nearestIndex(times, unix_ms) {
  const distance = (index) => Math.abs(times[index] * 1000 - unix_ms);
  let nearest = 0;
  for (let index = 1; index < times.length; index++) {
    if (distance(index) < distance(nearest)) nearest = index;
  }
  return nearest;
}

// Where the user has moved the cursor, in Unix milliseconds, so that a refresh leaves it there.
let pointed_ms = null;
addEventListener("hashchange", () => {
  pointed_ms = null;
});

// Adds a cursor that follows the pointer and the arrow keys, and calls `onMove` with its index in
// `times`. Without the pointer, it rests at `selected_ms`, or else at the end.
function addCursor(timeline, times, range, selected_ms, onMove) {
  const lastIndex = times.length - 1;
  const moveTo = (index) => {
    cursor.setAttribute("aria-valuenow", index);
    cursor.setAttribute("aria-valuetext", clock(times[index] * 1000));
    cursor.style.setProperty("--x", position(range, times[index]));
    onMove(index);
  };
  const pointAt = (index) => {
    pointed_ms = times[index] * 1000;
    moveTo(index);
  };
  const cursor = h("i.cursor", {
    role: "slider",
    tabindex: 0,
    "aria-label": "Time",
    "aria-valuemin": 0,
    "aria-valuemax": lastIndex,
    onkeydown: (event) => {
      const step = KEY_STEPS[event.key];
      if (!step) return;
      event.preventDefault();
      pointAt(clamp(Number(cursor.getAttribute("aria-valuenow")) + step, 0, lastIndex));
    },
  });
  const pointerIndex = (event) => {
    const { left, width } = event.currentTarget.querySelector(".row div").getBoundingClientRect();
    const fraction = clamp((event.clientX - left) / width, 0, 1);
    return nearestIndex(times, range.from + fraction * range.span);
  };
  const restIndex = selected_ms ? nearestIndex(times, selected_ms) : lastIndex;
  timeline.onpointermove = (event) => pointAt(pointerIndex(event));
  timeline.onpointerleave = () => {
    pointed_ms = null;
    moveTo(restIndex);
  };
  timeline.onclick = (event) =>
    navigate(`time/${isoTime(times[pointerIndex(event)] * 1000)}/${range.span / 1000}`);
  timeline.append(cursor);
  moveTo(pointed_ms ? nearestIndex(times, pointed_ms) : restIndex);
}

function timeAxis(range) {
  const preset = SPANS.find(({ span_s }) => span_s * 1000 === range.span);
  const step_ms = preset ? preset.tick_s * 1000 : range.span / 6;
  const label = (tick) => clock(tick, showsSeconds(range));
  const axis = h("div.axis");
  for (let tick = Math.ceil(range.from / step_ms) * step_ms; tick <= range.to; tick += step_ms) {
    axis.append(h("span", { "--x": (tick - range.from) / range.span }, label(tick)));
  }
  return axis;
}

function spanLinks(range, selected_ms) {
  const center = selected_ms ? isoTime(selected_ms) : "now";
  const links = SPANS.map(({ span_s, title }) => {
    const current = span_s * 1000 === range.span ? "true" : null;
    return h("a", { href: `#time/${center}/${span_s}`, "aria-current": current }, title);
  });
  return h("nav.spans", { "aria-label": "Time range" }, links);
}

const milestoneItem = ({ phase, at_unix_s, text }) => [
  h("dt", {}, phase),
  h("dd.muted", {}, at_unix_s && timestamp(at_unix_s, true)),
  h("dd", {}, text),
];

// An incident as `gslb history` prints it. The node has worded all of it.
function incidentItem({ text, level, from_unix_s, to_unix_s, ticket_from_unix_s, ...incident }) {
  let during = `${timestamp(from_unix_s)} to ${to_unix_s ? timestamp(to_unix_s) : "now"}`;
  if (ticket_from_unix_s) during += `, a ticket from ${timestamp(ticket_from_unix_s)}`;
  const steps = incident.steps.map((step) => eventItem(step, true));
  return h(
    "article",
    {},
    h("h3", {}, icon(level), ` ${text} `, h("small", {}, during)),
    incident.summary.length > 0 && h("dl.milestones", {}, incident.summary.map(milestoneItem)),
    steps.length > 0 &&
      disclosure(
        `${from_unix_s} ${level}`,
        `${counted(steps.length, "step")} in this time range`,
        h("ol", {}, steps),
      ),
  );
}

function incidentSection(incidents) {
  const pagesFirst = incidents
    .toReversed()
    .sort((a, b) => (b.level === "page") - (a.level === "page"));
  const [visible, moreButton] = collapse("incidents", pagesFirst, INCIDENT_ROWS);
  return section("events.incidents", "Incidents", null, visible.map(incidentItem), moreButton);
}

// Says which events are missing from a response of /events.
function eventNotices({ events, has_more, storage_error, node }, range) {
  const { isolation_reason } = state.cluster;
  // The link leads to a range of the same length, which ends at the oldest listed event.
  const oldest_ms = events.length ? events.at(-1).at * 1000 : range.to - range.span / 2;
  const older = `#time/${isoTime(oldest_ms - range.span / 2)}/${range.span / 1000}`;
  return [
    has_more &&
      notice(
        "unknown",
        "This range has too many events to list them all. ",
        link(older, "Show the earlier ones"),
      ),
    isolation_reason && notice("unknown", `Only ${node} adds events: ${isolation_reason}.`),
    storage_error && notice("ticket", `${node} can't store its history: ${storage_error}.`),
  ];
}

// #time/CENTER/SECONDS. CENTER is "now", or a time in UTC. Alerts link to this URL.
async function render(center = "", span_s = "") {
  const span = 1000 * Number(span_s || DEFAULT_SPAN_S);
  const selected_ms = ["", "now"].includes(center) ? null : Date.parse(`${center}Z`);
  if (Number.isNaN(selected_ms)) {
    throw new Error(`“${center}” is not a time in UTC, such as ${isoTime(nodeTime())}`);
  }
  if (!(span > 0)) throw new Error(`“${span_s}” is not a number of seconds`);
  timelineView.refresh_ms = clamp(span / REFRESHES_PER_SPAN, REFRESH_MIN_MS, REFRESH_MAX_MS);
  const to = selected_ms ? Math.min(nodeTime(), selected_ms + span / 2) : nodeTime();
  const range = { from: to - span, to, span };
  const query = { from: (range.from / 1000).toFixed(3), to: (range.to / 1000).toFixed(3) };
  const [series, response] = await Promise.all([
    get("/timeline", query),
    get("/events", { ...query, limit: EVENTS_MAX, grouped: "yes" }),
  ]);
  const { incidents, events } = response;
  const steps = incidents.flatMap((incident) => incident.steps);
  const marked = [...events, ...steps].filter((event) => position(range, event.at) >= 0);
  const marks = eventMarks(
    marked.sort((one, other) => one.at - other.at),
    range,
  );

  const hasData = series.times.length > 1;
  const cursorTime = h("b");
  const timeline = h("div.timeline");
  if (hasData) {
    const { rows, showValues } = chartRows(series, range);
    timeline.append(...marks, ...rows, timeAxis(range));
    addCursor(timeline, series.times, range, selected_ms, (index) => {
      showValues(index);
      cursorTime.textContent = timestamp(series.times[index], true);
    });
  } else {
    timeline.append(h("p.empty", {}, "No region reported requests in this time range."));
  }
  return [
    h(
      "header.title",
      {},
      h("h1", {}, "Timeline"),
      hasData && h("p", {}, "at ", cursorTime, " UTC"),
      spanLinks(range, selected_ms),
    ),
    timeline,
    incidents.length > 0 && incidentSection(incidents),
    eventNotices(response, range),
    eventList(events, incidents.length ? "Other events" : "Events", {
      withSeconds: showsSeconds(range),
    }),
  ];
}

export const timelineView = {
  title: "Timeline",
  render,
  refresh_ms: REFRESH_MIN_MS,
  isCostly: true,
};
