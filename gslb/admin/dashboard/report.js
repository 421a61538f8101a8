// The availability of a month or any period, as one page that can be printed.
import { count, counted, duration, h, latency, percent } from "/page/draw.js";
import { get, nodeTime } from "/page/api.js";
import { dropdown, link, navigate, notice, section, table } from "/page/components.js";

const MONTHS = 14; // this one, and the 13 that edges keep
// With more rows, the regions of a service are only on the page of that service.
const ROWS_MAX = 200;
const DAY_S = 86_400;
const DETAIL = "number.desktop-only"; // a phone has no room for this column

// Rounded down, so that one failure is never 100 %.
const availability = (share) =>
  share === null ? "–" : `${(Math.floor(share * 100_000 + 1e-9) / 1000).toFixed(3)} %`;

const isoDate = (unix_s) => new Date(unix_s * 1000).toISOString().slice(0, 10);
const time = (unix_s) => new Date(unix_s * 1000).toISOString().slice(0, 19).replace("T", " ");
const route = (...segments) => ["report", ...segments.map(encodeURIComponent)].join("/");

const BEGAN = ["Began (UTC)", (row) => time(row.from_unix_s), "wrap"];
const DURATION = [
  "Duration",
  (row) => (row.to_unix_s ? duration((row.to_unix_s - row.from_unix_s) * 1000) : "ongoing"),
  "number",
];
const FAILED = ["Failed", (row) => count(row.failed), DETAIL];
const MISSING = [
  "Never arrived (estimated)",
  ({ estimated_missing, is_complete = estimated_missing !== null }) =>
    is_complete ? count(estimated_missing) : "unknown",
  DETAIL,
];

function figureColumns(rows) {
  const ifAny = (key, title, format = count) =>
    rows.some((row) => row[key]) && [title, (row) => (row[key] ? format(row[key]) : "–"), DETAIL];
  const timing = (title, key) => [
    title,
    (row) => (row[key] === null && row.slow ? "slow" : latency(row[key])),
    DETAIL,
  ];
  return [
    ["Requests", (row) => count(row.requests), "number"],
    FAILED,
    ["Available (measured)", (row) => availability(row.availability), DETAIL],
    MISSING,
    ["Available (estimated)", (row) => availability(row.estimated_availability), "number"],
    ifAny("maintenance", "In maintenance"),
    timing("Median", "median_s"),
    timing("p95", "p95_s"),
    ["Share", (row) => percent(row.share, 1), DETAIL],
    ifAny("no_data_s", "No data", (seconds) => duration(seconds * 1000)),
  ];
}

function budgetText({ budget_left, no_data_s }) {
  if (budget_left === null) return "no requests";
  const limit = no_data_s ? ", as far as there is data" : "";
  if (budget_left >= 0) return `met, ${percent(budget_left, 0)} left${limit}`;
  return h("b.missed", {}, `missed, ${count(100 * (1 - budget_left))} % spent${limit}`);
}

// A printed report must explain itself.
const TERMS =
  "A request has failed if it got a 5xx status, was cut off, or was given up while it was slow. " +
  "Those that never arrived at an unreachable region are estimated from the traffic before and " +
  "after. The estimated availability and the error budgets count them as failures.";

function summary({ total, notes, from_unix_s, to_unix_s }) {
  const sentences = [
    total.estimated_availability === null
      ? "No requests are known, so the availability is unknown."
      : [
          h("b", {}, `${availability(total.estimated_availability)} available`),
          total.estimated_missing > 0 && " (estimated)",
          total.no_data_s ? ", as far as there is data." : ".",
          ` Of ${counted(total.requests, "measured request")}, ${count(total.failed)} failed,`,
          ` and an estimated ${count(total.estimated_missing)} more never arrived.`,
        ],
    total.maintenance > 0 &&
      ` Not included: ${counted(total.maintenance, "request")} during maintenance.`,
    total.unanswered > 0 &&
      ` Not included: ${counted(total.unanswered, "request")} that clients cancelled early.`,
  ];
  const complete = duration(Math.max(0, to_unix_s - from_unix_s - total.no_data_s) * 1000);
  const gap = `The data is complete for ${complete}, and missing for ${duration(total.no_data_s * 1000)}`;
  return [
    h("p.verdict", {}, sentences),
    h("p.muted", {}, TERMS),
    [...(total.no_data_s ? [gap] : []), ...notes].map((text) => notice("unknown", `${text}.`)),
  ];
}

function periodControls(period, service, report) {
  const now = new Date(nodeTime());
  const months = Array.from({ length: MONTHS }, (_, ago) =>
    isoDate(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - ago) / 1000).slice(0, 7),
  );
  const options = months.includes(period) ? months : [[period, "Other period"], ...months];
  const day = (label, unix_s) =>
    h("input", { type: "date", name: label, "aria-label": label, value: isoDate(unix_s) });
  const onsubmit = (event) => {
    event.preventDefault();
    const [first, last] = event.target.querySelectorAll("input");
    if (!first.value || !last.value) return;
    navigate(route(`${first.value}..${isoDate(last.valueAsNumber / 1000 + DAY_S)}`, service));
  };
  return h(
    "form.controls",
    { onsubmit },
    dropdown("Month", options, period, (month) => navigate(route(month, service))),
    day("First day", report.from_unix_s),
    day("Last day", Math.max(report.from_unix_s, report.to_unix_s - 1)),
    h("button.button", {}, "Show"),
    h("button.button", { type: "button", onclick: () => print() }, "Print"),
    service && link(`#${route(period)}`, "All services"),
  );
}

const listing = (title, columns, rows, aside = null) =>
  section("part", title, aside, rows.length ? table(title, columns, rows) : h("p", {}, "None."));

function figureSections(report, period) {
  const { regions, services } = report;
  const rows = services.length > ROWS_MAX ? services.filter((row) => !row.region) : services;
  const serviceLink = (row) => link(`#${route(period, row.service)}`, row.service);
  const name = (row) => (row.region ? h("span.region", {}, row.region) : serviceLink(row));
  const budgets = services.filter((row) => row.objective);
  const budgetColumns = [
    ["Service", serviceLink, "wrap"],
    ["Objective", (row) => `${Number((row.objective * 100).toFixed(6))} %`, DETAIL],
    ["Available (estimated)", (row) => availability(row.estimated_availability), "number"],
    ["Error budget", budgetText, "wrap"],
  ];
  return [
    budgets.length > 0 && listing("Error budgets", budgetColumns, budgets),
    listing(
      "Regions",
      [["Region", (row) => row.region, "wrap"], ...figureColumns(regions)],
      regions,
    ),
    listing("Services", [["Service, region", name, "wrap"], ...figureColumns(rows)], rows),
  ];
}

function eventSections({ incidents, outages, drills, gaps, history_from_unix_s }) {
  const unknown = () =>
    history_from_unix_s && h("p", {}, `Unknown before ${time(history_from_unix_s)}`);
  const region = ["Region", (row) => row.region, "wrap"];
  const what = ["Incident", (row) => row.text, "wrap"];
  const recovery = (row) => (row.recovery_s === null ? "–" : duration(row.recovery_s * 1000));
  const drillColumns = [
    ["Ended (UTC)", (row) => time(row.at_unix_s), "wrap"],
    region,
    ["Verdict", (row) => `${row.verdict}: ${row.reason}`, "wrap"],
    ["By", (row) => row.author, "wrap.desktop-only"],
    ["Recovery", recovery, "number"],
  ];
  const where = ["From", (row) => row.regions.join(", ") || "all edges", "wrap"];
  return [
    listing("Incidents", [BEGAN, DURATION, what, FAILED, MISSING], incidents, unknown()),
    outages.length > 0 &&
      listing("Unreachable regions", [BEGAN, DURATION, region, MISSING], outages),
    listing("Drills", drillColumns, drills, unknown()),
    gaps.length > 0 && listing("Periods without data", [BEGAN, DURATION, where], gaps),
  ];
}

// #report/2027-01/SERVICE, or #report/2027-01-04..2027-01-11, whose end is not included
async function render(...segments) {
  const [chosen, service = ""] = segments.map(decodeURIComponent);
  const period = chosen || isoDate(nodeTime() / 1000).slice(0, 7);
  const [from, to] = period.split("..");
  const query = { ...(to ? { from, to } : { month: period }), ...(service && { service }) };
  const report = await get("/report", query);
  const span = `${time(report.from_unix_s)} to ${time(report.to_unix_s)} UTC, from ${report.node}`;
  return [
    h(
      "header.title",
      {},
      h("h1", {}, `Availability of ${service || report.cluster}`),
      h("p", {}, span),
    ),
    periodControls(period, service, report),
    summary(report),
    figureSections(report, period),
    eventSections(report),
  ];
}

export const reportView = { title: "Report", render };
