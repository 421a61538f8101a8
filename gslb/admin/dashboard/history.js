// The history of a pool: plots with a line for each server, in which those that differ have a colour.
import { SCALES, axisTop, chart, counted, h, median, sum, valueAxis } from "/page/draw.js";
import { get, nodeTime, notify } from "/page/api.js";
import { AT_SERVERS, notice, timestamp } from "/page/components.js";

const SPANS = { 900: "15 min", 3600: "1 h", 21600: "6 h", 86400: "24 h" };
const DEFAULT_SPAN_S = 3600;
const SETTLED_S = 10; // after a minute has ended, all nodes have its samples
const COLORS = 3;
// A server differs if a value is more than this factor from the median of its pool.
const FACTOR = 2;
const REQUESTS_MIN = 10; // in a step; fewer differ by chance

// Differences below `noise` don't count. A server without a sample was idle.
const FIGURES = [
  {
    title: "Requests/s",
    scale: SCALES.rate,
    noise: 1,
    value: (sample, step_s) => (sample?.requests ?? 0) / step_s,
  },
  {
    title: AT_SERVERS,
    scale: SCALES.share,
    noise: 0.02,
    value: (sample) => (sample?.requests ? sample.failed_requests / sample.requests : null),
  },
  {
    title: "Mean response time",
    scale: SCALES.latency,
    noise: 0.01,
    value: (sample) => sample?.average_s ?? null,
  },
];

let current = {};

/**
 * Returns the last known `metrics` of a region, or an `error`, and renews them once in each step.
 * The view doesn't wait for that, because a silent node delays the response.
 */
export function serverHistory(region, requestedSpan, pool = "") {
  const span_s = Object.hasOwn(SPANS, requestedSpan) ? Number(requestedSpan) : DEFAULT_SPAN_S;
  if (current.region !== region || current.span_s !== span_s || current.pool !== pool) {
    current = { region, span_s, pool, to: 0 };
  }
  const history = current;
  const to = Math.floor((nodeTime() / 1000 - SETTLED_S) / 60) * 60;
  if (Math.abs(to - history.to) >= (history.metrics?.step_s ?? 60)) {
    history.to = to;
    get("/cluster/server-metrics", { region, from: to - span_s, to, ...(pool && { pool }) })
      .then(
        (metrics) => Object.assign(history, { metrics, error: null }),
        (error) => Object.assign(history, { metrics: null, error: error.message }),
      )
      .then(() => notify("loaded"));
  }
  return history;
}

const url = (...segments) => `#region/${segments.map(encodeURIComponent).join("/")}`;

/** The choice of the time range, and why samples may be missing. */
export function historyHeader({ region, span_s, pool, metrics, error }) {
  const links = Object.entries(SPANS).map(([span, title]) => {
    const isCurrent = Number(span) === span_s;
    return h("a", { href: url(region, span, pool), "aria-current": isCurrent && "true" }, title);
  });
  const errors = error ? [[region, error]] : Object.entries(metrics?.errors ?? {});
  return [
    h("nav.spans", { "aria-label": "Time range" }, "History (UTC) ", links),
    errors.map(([name, text]) => notice("unknown", `Samples of ${name} may be missing: ${text}.`)),
  ];
}

// How far each server is from the others in one figure, relative to the height of its plot.
function deviations({ figure, lines, top }, samples) {
  const medians = lines[0].map((_, step) => median(lines.map((values) => values[step])));
  const deviation = (server) => (value, step) => {
    const usual = medians[step];
    const isBusy = samples[server][step]?.requests >= REQUESTS_MIN;
    const isHigh = isBusy && value > FACTOR * usual + figure.noise;
    const isLow = figure.scale === SCALES.rate && usual > FACTOR * value + figure.noise;
    return isHigh || isLow ? Math.abs(value - usual) / top : 0;
  };
  return lines.map((values, server) => Math.max(...values.map(deviation(server))));
}

// The indexes of the servers that differ the most.
function outliers(plots, samples) {
  const byFigure = plots.map((plot) => deviations(plot, samples));
  const scores = samples.map((_, server) => sum(byFigure.map((values) => values[server])));
  return [...scores.keys()]
    .filter((server) => scores[server] > 0)
    .sort((a, b) => scores[b] - scores[a])
    .slice(0, COLORS);
}

function linePlot({ figure, lines, top }, times, colored) {
  const positions = times.map((_, step) => step / (times.length - 1));
  const line = (values, server) =>
    h(`div.color-${colored.indexOf(server) + 1}`, {}, chart(values, positions, top));
  const labels = [times[0], (times[0] + times.at(-1)) / 2, times.at(-1)].map((time) =>
    h("span", {}, timestamp(time)),
  );
  return h(
    "figure",
    {},
    h("figcaption", {}, figure.title),
    h(
      "div.plot",
      {},
      valueAxis(top, figure.scale),
      h("div.lines", {}, lines.map(line)),
      h("span.times", {}, labels),
    ),
  );
}

function legend(servers, colored) {
  const others = servers.length - colored.length;
  return [
    colored.map((server, index) => h(`b.color-${index + 1}`, {}, servers[server].server)),
    others > 0 &&
      h("span.color-0", {}, counted(others, colored.length ? "other server" : "server")),
  ];
}

/** The plots of one pool, from the result of `serverHistory`. */
export function poolPlots(history, pool) {
  const { metrics, region, span_s } = history;
  if (!metrics) return !history.error && h("p.empty", {}, "Loading the history…");
  const servers = metrics.servers.filter((series) => series.pool === pool);
  // The pools share the servers that fit into a response.
  const mayHaveMore = history.pool ? history.pool !== pool : metrics.omitted > 0;
  const more = mayHaveMore && h("a", { href: url(region, span_s, pool) }, "Plot only this pool");
  if (!servers.length) return h("p.empty", {}, more || "No samples in this time range yet.");

  const { from_unix_s, step_s } = metrics;
  const times = Array.from({ length: span_s / step_s }, (_, step) => from_unix_s + step * step_s);
  const samples = servers.map((series) => {
    const byTime = new Map(series.samples.map((sample) => [sample.at_unix_s, sample]));
    return times.map((time) => byTime.get(time));
  });
  const plots = FIGURES.map((figure) => {
    const lines = samples.map((steps) => steps.map((sample) => figure.value(sample, step_s)));
    return { figure, lines, top: axisTop(lines.flat(), figure.scale) };
  });
  const colored = outliers(plots, samples);
  const note = metrics.omitted > 0 && h("span", {}, "Only the slowest and most failing are shown.");
  return h(
    "div.history",
    {},
    plots.map((plot) => linePlot(plot, times, colored)),
    h("p", {}, legend(servers, colored), note, more),
  );
}
