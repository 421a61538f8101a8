// The report of a drill: its measurements, and the dashboard's timeline.
// tools/drill/html_report.py embeds this module in the HTML file.
import { h, icon } from "/page/draw.js";
import { offline, state } from "/page/api.js";
import { link, section, sentence, table } from "/page/components.js";
import { timelineView } from "/page/timeline.js";

const drill = JSON.parse(document.getElementById("drill").textContent);
// A multiple of six, so that the ticks of the axis are whole seconds.
const drillSpan_s = Math.ceil((drill.to - drill.from) / 6) * 6;
const isoTime = (unix_s) => new Date(unix_s * 1000).toISOString().slice(0, -1);

// Like a node, this returns only the data in the requested time range.
offline.respond = (path, { from, to }) => {
  if (path === "/events") {
    const isInRange = (event) => (event.until || event.at) >= from && event.at <= to;
    return { events: drill.events.filter(isInRange) };
  }
  const { times, regions, ...totals } = drill.timeline;
  const clip = (values) => values.filter((_, index) => times[index] >= from && times[index] <= to);
  const clipAll = (series) =>
    Object.fromEntries(Object.entries(series).map(([name, values]) => [name, clip(values)]));
  return { times: clip(times), regions: clipAll(regions), ...clipAll(totals) };
};
state.cluster = { at: drill.to };

function summary() {
  const start = isoTime(drill.from).slice(0, 16).replace("T", " ");
  return h(
    "section.summary",
    { "aria-label": "Summary" },
    h(
      "div",
      {},
      h(
        "h1",
        {},
        icon(drill.ok ? "healthy" : "down", { decorative: true }),
        `Drill of ${drill.region} (${drill.kind}): ${drill.ok ? "passed" : "failed"}`,
      ),
      drill.missed.map((expectation) => h("p", {}, h("b", {}, sentence(expectation)))),
      h(
        "p",
        {},
        `${start} UTC, for ${drill.lasted_s.toFixed(1)} s: ${drill.how}. `,
        "The charts show the requests of the drill's clients. ",
        drill.page && link(drill.page, "All requests in this time range, on the dashboard"),
      ),
    ),
  );
}

const FIGURE_COLUMNS = [
  ["~Figure", ([name]) => name],
  ["~Value", ([, value]) => value],
];

async function render() {
  const [, center, span_s] = location.hash.split("/");
  const [header, timeline, events] = await timelineView.render(
    center || isoTime(drill.to - drillSpan_s / 2),
    span_s || drillSpan_s,
  );
  header.querySelector("nav").replaceWith(center ? link("#", "The whole drill") : "");
  const figureTable = table("Measured", FIGURE_COLUMNS, drill.figures);
  const figures = section("figures", "Measured", null, figureTable);
  const main = document.getElementById("main");
  main.replaceChildren(summary(), header, timeline, h("div.columns.even", {}, figures, events));
}

document.title = `Drill of ${drill.region}`;
addEventListener("hashchange", render);
render();
