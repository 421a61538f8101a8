// The report of a drill: its measurements, and the dashboard's timeline.
// tools/drill/html_report.py embeds this module in the HTML file.
import { h, icon } from "/page/draw.js";
import { offline, state } from "/page/api.js";
import { link, section, sentence, table } from "/page/components.js";
import { timelineView } from "/page/timeline.js";

const drill = JSON.parse(document.getElementById("drill").textContent);
const { report } = drill;
const { from_unix_s, to_unix_s, times, regions, ...totals } = drill.timeline;
// A multiple of six, so that the ticks of the axis are whole seconds.
const drillSpan_s = Math.ceil((to_unix_s - from_unix_s) / 6) * 6;
const isoTime = (unix_s) => new Date(unix_s * 1000).toISOString().slice(0, -1);

// Like a node, this returns only the data in the requested time range.
offline.respond = (path, { from, to }) => {
  if (path === "/events") {
    const isInRange = (event) => (event.until || event.at) >= from && event.at <= to;
    return { events: drill.events.filter(isInRange) };
  }
  const clip = (values) => values.filter((_, index) => times[index] >= from && times[index] <= to);
  const clipAll = (series) =>
    Object.fromEntries(Object.entries(series).map(([name, values]) => [name, clip(values)]));
  return { times: clip(times), regions: clipAll(regions), ...clipAll(totals) };
};
state.cluster = { at: to_unix_s };

function summary() {
  const start = isoTime(from_unix_s).slice(0, 16).replace("T", " ");
  const failures = [...report.violations, report.aborted].filter(Boolean);
  return h(
    "section.summary",
    { "aria-label": "Summary" },
    h(
      "div",
      {},
      h(
        "h1",
        {},
        icon(report.ok ? "healthy" : "down", { decorative: true }),
        `Drill of ${report.region} (${report.kind}): ${report.ok ? "passed" : "failed"}`,
      ),
      failures.map((failure) => h("p", {}, h("b", {}, sentence(failure)))),
      h(
        "p",
        {},
        `${start} UTC, for ${report.duration_s.toFixed(1)} s: ${report.description}. `,
        "The charts show the requests of the drill's clients. ",
        report.dashboard_url &&
          link(report.dashboard_url, "All requests in this time range, on the dashboard"),
      ),
    ),
  );
}

const MEASUREMENT_COLUMNS = [
  ["~Measurement", ([name]) => name],
  ["~Value", ([, value]) => value],
];

async function render() {
  const [, center, span_s] = location.hash.split("/");
  const [header, timeline, events] = await timelineView.render(
    center || isoTime(to_unix_s - drillSpan_s / 2),
    span_s || drillSpan_s,
  );
  header.querySelector("nav").replaceWith(center ? link("#", "The whole drill") : "");
  const measurementTable = table("Measured", MEASUREMENT_COLUMNS, drill.rows);
  const measurements = section("figures", "Measured", null, measurementTable);
  const main = document.getElementById("main");
  main.replaceChildren(
    summary(),
    header,
    timeline,
    h("div.columns.even", {}, measurements, events),
  );
}

document.title = `Drill of ${report.region}`;
addEventListener("hashchange", render);
render();
