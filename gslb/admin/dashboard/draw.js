// Drawing primitives without a library: elements, number formats, icons and charts.

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path", "use", "g", "line", "circle", "symbol", "rect", "marker"]);
const DAY_MS = 86_400_000;

const isMissing = (value) => value === null || value === undefined;
const isOmitted = (value) => isMissing(value) || value === false;

// A no-break space keeps a number and its unit on one line.
const bindUnits = (text) =>
  text.replace(/(\d) (%|s|ms|min|h|km)\b/g, "$1\u00a0$2").replace(/(\d) %/g, "$1\u00a0%");

/**
 * Creates an element, as in h("a.link", {href: "#overview"}, "Overview").
 *
 * Attributes that begin with "on" are event handlers. CSS variables, `left` and `top` are styles.
 * Attributes and children that are null, undefined or false are omitted. Strings always become
 * text nodes, so markup in a name is harmless.
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS(SVG_NAMESPACE, tag)
    : document.createElement(tag);
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [key, value] of Object.entries(attributes)) {
    if (isOmitted(value)) continue;
    if (key.startsWith("on")) {
      element[key] = value; // Unlike a listener, a handler can be copied: see update.js.
    } else if (key.startsWith("--") || key === "left" || key === "top") {
      element.style.setProperty(key, value);
    } else {
      element.setAttribute(key, value === true ? "" : value);
    }
  }
  for (const child of children.flat(Infinity)) {
    if (!isOmitted(child)) element.append(typeof child === "string" ? bindUnits(child) : child);
  }
  return element;
}

export const clamp = (value, min, max) => Math.max(min, Math.min(max, value));

export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** The median of the known values. Of two it is the lower one, so that the other can stand out. */
export function median(values) {
  const known = values.filter((value) => value !== null).sort((a, b) => a - b);
  return known[Math.floor((known.length - 1) / 2)];
}

// Formats
// An unknown value is shown as a dash.
export const count = (number) => (number === null ? "–" : Math.round(number).toLocaleString("en"));

export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

function defaultDecimals(percentage) {
  if (percentage === 0 || percentage >= 10) return 0;
  return percentage >= 1 ? 1 : 2;
}

/** A fraction in percent, by default with three digits at most. */
export function percent(fraction, decimals) {
  if (fraction === null) return "–";
  const percentage = fraction * 100;
  return `${percentage.toFixed(decimals ?? defaultDecimals(percentage))} %`;
}

export const wholePercent = (fraction) => (isMissing(fraction) ? "–" : percent(fraction, 0));

/** A share of clients. One that comes from the built-in sample is marked as an estimate. */
export const clientShare = (fraction, isEstimate, decimals = 0) =>
  isMissing(fraction) ? "–" : `${isEstimate ? "≈\u00a0" : ""}${percent(fraction, decimals)}`;

export function latency(seconds) {
  if (isMissing(seconds)) return "–";
  return seconds >= 1 ? `${seconds.toFixed(1)} s` : `${Math.round(seconds * 1000)} ms`;
}

/** The time of day in UTC. */
export const clock = (unix_ms, withSeconds = true) =>
  new Date(unix_ms).toISOString().slice(11, withSeconds ? 19 : 16);

/** The time of day in UTC, preceded by the date unless that is today. */
export function dateTime(unix_ms, now_ms, withSeconds = false) {
  const daysAgo = Math.floor(now_ms / DAY_MS) - Math.floor(unix_ms / DAY_MS);
  const time = clock(unix_ms, withSeconds);
  if (daysAgo === 0) return time;
  if (daysAgo === 1) return `yesterday ${time}`;
  const format = { day: "numeric", month: "short", timeZone: "UTC" };
  return `${new Date(unix_ms).toLocaleDateString("en-GB", format)} ${time}`;
}

export function duration(milliseconds) {
  const seconds = Math.round(milliseconds / 1000);
  const minutes = seconds / 60;
  const hours = seconds / 3600;
  if (seconds < 120) return `${seconds} s`;
  if (minutes < 90) return `${Math.round(minutes)} min`;
  if (hours < 10) return `${Math.floor(hours)} h ${Math.floor(minutes) % 60} min`;
  if (hours < 48) return `${Math.round(hours)} h`;
  return `${Math.round(hours / 24)} days`;
}

// Icons
// The label and the SVG path of each icon. States differ by shape first, and by colour second.
// The API's states and levels are names in this table.
const ICONS = {
  up: ["up", "M8 3a5 5 0 1 0 .01 0z"],
  healthy: ["healthy", "M8 1a7 7 0 1 0 .01 0zM4.6 8.2l2.3 2.3 4.6-4.8"],
  down: ["down", "M2 2h12v12H2zM5.2 5.2l5.6 5.6M10.8 5.2l-5.6 5.6"],
  page: ["clients are affected", "M8 .8L15.2 8 8 15.2.8 8zM8 4.6v3.8M8 11v.1"],
  ticket: ["needs attention", "M8 1.6L15 14H1zM8 6.2v3.6M8 11.9v.1"],
  draining: ["draining", "M8 2.5a5.5 5.5 0 1 0 .01 0zM8 2.5v11"],
  weight: ["reduced weight", "M8 2.5a5.5 5.5 0 1 0 .01 0zM8 8V2.5M8 8h5.5"],
  unknown: ["unknown", "M8 2.5a5.5 5.5 0 1 0 .01 0z"],
  standby: ["standby", "M8 2.5a5.5 5.5 0 1 0 .01 0z"],
  unused: ["not in use", "M8 2.5a5.5 5.5 0 1 0 .01 0z"],
  override: ["override", "M3 14V2.5h9L9.8 6 12 9.5H3"],
  moved: ["clients moved", "M1.5 8h12M9 3.5L13.5 8 9 12.5"],
  ok: ["OK", "M2.5 8.5l3.5 3.5 7.5-8"],
  change: ["change", "M8 3.5v9M3.5 8h9"],
};

/** An icon. Screen readers skip a `decorative` one. */
export function icon(requestedName, { decorative = false } = {}) {
  // Other nodes report states, too, so the name can be anything.
  const name = Object.hasOwn(ICONS, requestedName) ? requestedName : "unknown";
  const [label, path] = ICONS[name];
  const aria = decorative ? { "aria-hidden": "true" } : { role: "img", "aria-label": label };
  return h(`svg.icon.is-${name}`, { viewBox: "0 0 16 16", ...aria }, h("path", { d: path }));
}

// Charts
/** A bar for a fraction, with a tick at its `previous` value if that is given. */
export const bar = (value, { previous, warn = false } = {}) =>
  h(
    warn ? "span.bar.warn" : "span.bar",
    {
      "--value": Math.min(1, value),
      "--previous": Math.min(1, previous ?? value),
      "aria-hidden": "true",
    },
    previous !== undefined && h("i"),
  );

/**
 * An area chart from 0 to `max`. A null value is a gap. `positions` has the horizontal position of
 * each value, from 0 to 1. The SVG is stretched to its container, so nothing has to be measured.
 */
export function chart(values, positions, max) {
  const x = (index) => (positions[index] * 1000).toFixed(1);
  const y = (index) => (100 - Math.min(1, values[index] / max) * 100).toFixed(1);
  const segments = []; // the indexes of each run of values without a gap
  values.forEach((value, index) => {
    if (value === null) return;
    if (index === 0 || values[index - 1] === null) segments.push([]);
    segments.at(-1).push(index);
  });
  const line = (segment) => segment.map((index) => `${x(index)} ${y(index)}`).join("L");
  const area = (segment) => `M${x(segment[0])} 100L${line(segment)}L${x(segment.at(-1))} 100z`;
  return h(
    "svg.chart.area",
    { viewBox: "0 0 1000 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    h("path.fill", { d: segments.map(area).join("") }),
    // With round caps, "h0" draws a single value as a dot.
    h("path.stroke", { d: segments.map((segment) => `M${line(segment)}h0`).join("") }),
  );
}

/** The top of a value axis: the next round number, and at least the scale's `minimumTop`. */
export function axisTop(values, scale) {
  const highest = values.reduce((max, value) => Math.max(max, value ?? 0), scale.minimumTop);
  const power = 10 ** Math.floor(Math.log10(highest));
  return [1, 2, 3, 4, 5, 6, 8, 10]
    .map((step) => step * power)
    .find((top) => top >= highest * (1 - 1e-9));
}

function abbreviate(value) {
  if (value >= 1e6) return `${value / 1e6}M`;
  if (value >= 1e3) return `${value / 1e3}k`;
  return count(value);
}

// The kinds of value axes. `minimumTop` keeps noise from filling the chart.
export const SCALES = {
  rate: { format: abbreviate, minimumTop: 1 },
  share: { format: wholePercent, minimumTop: 0.01 },
  latency: {
    format: (seconds) => (seconds >= 1 ? `${count(seconds)} s` : latency(seconds)),
    minimumTop: 0.01,
  },
};

export const valueAxis = (top, scale) =>
  h("span.values", {}, h("span", {}, scale.format(top)), h("span", {}, "0"));

/** A chart with both axes. `times` of the values and `end` of the axis are in Unix seconds. */
export function plot(values, times, end, scale) {
  const begin = Math.min(times[0] ?? end, end - 60);
  const top = axisTop(values, scale);
  const positions = times.map((time) => (time - begin) / (end - begin));
  const timeLabels = [begin, end].map((time) => h("span", {}, clock(time * 1000, false)));
  return h(
    "div.plot",
    {},
    valueAxis(top, scale),
    chart(values, positions, top),
    h("span.times", {}, timeLabels),
  );
}
