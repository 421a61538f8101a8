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
import { get, nodeTime } from "/page/api.js";
import {
  ERROR_RATE_MAX,
  SEEN_BY_CLIENTS,
  eventIconName,
  eventItem,
  eventList,
  isoTime,
  navigate,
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
      moveTo(clamp(Number(cursor.getAttribute("aria-valuenow")) + step, 0, lastIndex));
    },
  });
  const pointerIndex = (event) => {
    const { left, width } = timeline.querySelector(".row div").getBoundingClientRect();
    const fraction = clamp((event.clientX - left) / width, 0, 1);
    return nearestIndex(times, range.from + fraction * range.span);
  };
  const restIndex = selected_ms ? nearestIndex(times, selected_ms) : lastIndex;
  timeline.addEventListener("pointermove", (event) => moveTo(pointerIndex(event)));
  timeline.addEventListener("pointerleave", () => moveTo(restIndex));
  timeline.addEventListener("click", (event) =>
    navigate(`time/${isoTime(times[pointerIndex(event)] * 1000)}/${range.span / 1000}`),
  );
  timeline.append(cursor);
  moveTo(restIndex);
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

// The beginning and the end of a problem are recorded a while after they have happened.
function backdated(event) {
  if (event.kind !== "problem") return event;
  const at_ms = Date.parse(event.details.ended_at ?? event.details.started_at);
  return { ...event, at: at_ms / 1000 || event.at };
}

const shownEvents = (events, range) =>
  events
    .filter((event) => event.kind !== "alert")
    .map(backdated)
    .filter((event) => event.at >= Math.floor(range.from / 1000))
    .sort((one, other) => one.at - other.at);

function incidentItem({ text, level, from_unix_s, to_unix_s, ticket_from_unix_s, steps }, range) {
  let during = `${timestamp(from_unix_s)} to ${to_unix_s ? timestamp(to_unix_s) : "now"}`;
  if (ticket_from_unix_s) during += `, a ticket from ${timestamp(ticket_from_unix_s)}`;
  const items = shownEvents(steps, range).map((step) => eventItem(step, true));
  return h(
    "details",
    {},
    h(
      "summary",
      {},
      icon(level),
      h("b", {}, ` ${during} `),
      `${text} (${counted(items.length, "step")})`,
    ),
    h("ol", {}, items),
  );
}

// #time/CENTER/SECONDS. CENTER is "now", or a time in UTC. Alerts link to this URL.
async function render(center = "now", span_s = "") {
  const span = 1000 * (Number(span_s) || DEFAULT_SPAN_S);
  const now_ms = nodeTime();
  const selected_ms = center === "now" ? null : Date.parse(`${center}Z`) || null;
  const to = selected_ms ? Math.min(now_ms, selected_ms + span / 2) : now_ms;
  const range = { from: to - span, to, span };
  const query = { from: (range.from / 1000).toFixed(0), to: (range.to / 1000).toFixed(0) };
  const [series, response] = await Promise.all([
    get("/timeline", query),
    get("/events", { ...query, limit: 300, grouped: "yes" }),
  ]);
  const steps = response.incidents.flatMap((incident) => incident.steps);
  const marks = eventMarks(shownEvents([...response.events, ...steps], range), range);
  const incidents = response.incidents.map((incident) => incidentItem(incident, range)).reverse();
  const events = shownEvents(response.events, range).reverse();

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
    incidents.length > 0 && section("events.incidents", "Incidents", null, incidents),
    eventList(events, incidents.length ? "Other events" : "Events", {
      withSeconds: showsSeconds(range),
    }),
  ];
}

export const timelineView = { title: "Timeline", render };
