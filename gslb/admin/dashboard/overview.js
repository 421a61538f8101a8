// The overview: current problems and what to do about them, then where the clients go.
import {
  SCALES,
  bar,
  clientShare,
  clock,
  count,
  counted,
  duration,
  h,
  icon,
  latency,
  percent,
  sum,
  wholePercent,
} from "/page/draw.js";
import {
  afterForwarding,
  countries,
  flowsOf,
  forwarded,
  hasMeasuredShares,
  isSample,
  loadClients,
  loadRegionShares,
  namesCountry,
  nodeTime,
  regionShares,
  regions,
  serviceNamed,
  state,
} from "/page/api.js";
import {
  AT_SERVERS,
  ERROR_RATE_MAX,
  PERIOD,
  SEEN_BY_CLIENTS,
  activeOverrides,
  collapse,
  dropdown,
  elapsed,
  endUrl,
  errorColumn,
  estimateNote,
  eventList,
  link,
  notFound,
  notice,
  overrideUrl,
  recentPlot,
  regionIcon,
  regionLink,
  section,
  select,
  sentence,
  staleNote,
  table,
} from "/page/components.js";
import { map } from "/page/map.js";

const ALL_SERVICES = "all"; // in the URL, in place of a service
const BUSIEST_ROWS = 8;
const REGION_ROWS = 8;

function totals() {
  const values = state.cluster.totals;
  const figure = (title, key, format, scale, classes = "") =>
    h(
      `div${classes}`,
      {},
      h("dt", {}, title),
      h("dd", {}, format(values[key])),
      h("dd", {}, recentPlot(state.recent?.[key], values[key], scale)),
    );
  const errorClasses = values.error_rate > ERROR_RATE_MAX ? ".failing" : "";
  const figures = h(
    "dl.numbers.totals",
    {},
    figure("DNS queries/s", "queries_per_s", count, SCALES.rate, ".clients"),
    figure("Requests/s", "requests_per_s", count, SCALES.rate, ".clients"),
    figure(SEEN_BY_CLIENTS, "error_rate", percent, SCALES.share, errorClasses),
    figure("Response time, p95", "p95_s", latency, SCALES.latency),
  );
  return section("traffic", "Traffic", h("p", {}, `all services and regions, ${PERIOD}`), figures);
}

function summary() {
  const { level, text, cause, since_unix_s, others, unknown } = state.cluster.impact;
  const details = [...state.cluster.notices, ...unknown];
  const [worst] = state.cluster.problems;
  let iconName = level;
  if (level === "ok") iconName = worst ? "ticket" : "healthy";
  else if (worst?.level === "page") iconName = "page";
  let since = null;
  if (since_unix_s) {
    const since_ms = since_unix_s * 1000;
    since = h("b", {}, `Since ${clock(since_ms)}, ${duration(nodeTime() - since_ms)} ago. `);
  }
  return h(
    `section.summary.is-${level}`,
    { "aria-label": "Summary" },
    h(
      "div",
      {},
      h("h1", {}, icon(text ? iconName : "unknown"), `${text || "Unknown"}.`),
      h(
        "p",
        {},
        since,
        others > 0 && `${others} more like this. `,
        cause && h("b", {}, `${cause}. `),
        details.map(sentence).join(" "),
      ),
    ),
  );
}

const SUGGESTION_LABELS = {
  drain: "Drain…",
  down: "Force down…",
  auto: "End the override…",
  "weight:auto": "Reset the weight…",
};

// The command that a problem suggests, with a button if the dashboard can do the same.
function suggestedCommand({ command, override }) {
  const action = override?.moves_sessions ? "down" : override?.action;
  const label = SUGGESTION_LABELS[action];
  return h(
    "p.actions",
    {},
    label && link(overrideUrl(action, override.target), label, ".button"),
    h("code", {}, command),
  );
}

function problemItem(problem) {
  return h(
    "li",
    {},
    h(
      "h3",
      {},
      icon(problem.level),
      h("span", {}, problem.component),
      elapsed(problem.since_unix_s),
    ),
    h("p", {}, sentence(problem.text)),
    problem.stale && h("p.muted", {}, staleNote(problem)),
    problem.command && suggestedCommand(problem),
  );
}

function problemList() {
  const { problems } = state.cluster;
  if (!problems.length) {
    return section("problems", "Problems", null, h("p.empty", {}, "No problems."));
  }
  const title = counted(problems.length, "problem");
  const [visible, moreButton] = collapse("problems", problems, 6);
  return section("problems", title, null, h("ol", {}, visible.map(problemItem)), moreButton);
}

// "are served by eu-west 60 %, us-east 40 %", from pairs of region and share.
function destinationText(verb, destinations, isEstimate) {
  const significant = destinations.filter(([, share]) => share > 0.005);
  if (!significant.length) return `${verb} no region`;
  const named = significant
    .slice(0, 3)
    .map(([region, share], index) => [
      index ? ", " : "",
      h("b", {}, region || "no region"),
      share < 0.995 ? ` ${clientShare(share, isEstimate)}` : "",
    ]);
  return [`${verb} `, named, significant.length > 3 && ` and ${significant.length - 3} others`];
}

function mapLegend(service) {
  const previous = regionShares(service, "previous");
  const gains = Object.entries(regionShares(service)).map(([region, share]) =>
    Math.max(0, share - (previous[region] || 0)),
  );
  const movedShare = sum(gains);
  const isEstimate = isSample(service);
  const movedText = `${clientShare(movedShare, isEstimate)} of the clients moved by DNS in the last hour`;
  const clientsText = isEstimate
    ? "≈ estimated from a built-in sample: too few real clients are known"
    : "clients, and the region that DNS sends them to";
  return h(
    "p.legend",
    {},
    forwarded(service).length > 0 &&
      h("span", {}, h("i.key.forwarded"), "requests that one region forwards to another"),
    movedShare > 0.001 && h("span", {}, h("i.key.moved"), movedText),
    h("span", {}, h("i.key"), clientsText),
  );
}

function markerNote(region) {
  if (region.state === "down") return "down";
  if (region.condition === "held" && !region.share) return "held";
  if (region.state === "draining") return "drained";
  const [byDns, served] = [region.sentShare, region.servedShare].map((share) =>
    clientShare(share, region.isEstimate),
  );
  return byDns === served ? served : `DNS ${byDns}, serves ${served}`;
}

const largestFirst = (shares) => Object.entries(shares).sort((a, b) => b[1] - a[1]);

// Forwarding is measured by region, so a country is assumed to be like the region's other clients.
// Inside a fence it isn't, and the estimate would show its clients where they can never be.
const canEstimateCountries = (service) =>
  !state.services.some(
    ({ name, policies }) => (!service || name === service) && policies.includes("fence"),
  );

const servedBy = (country, service) =>
  largestFirst(afterForwarding(Object.fromEntries(country.to), service));

function mapSection(service, requestedCountry) {
  const markers = regions(service).map((region) => ({ ...region, note: markerNote(region) }));
  const worldMap = map(flowsOf(service), markers, { forwarded: forwarded(service) });
  worldMap.append(mapLegend(service));

  const knownCountries = countries(service).filter((country) => country.code);
  const selected = knownCountries.find(({ code }) => namesCountry(requestedCountry, code));
  const countryCode = selected?.code ?? "";
  if (selected) {
    worldMap.classList.add("selected");
    for (const path of worldMap.querySelectorAll(`[data-country="${CSS.escape(countryCode)}"]`)) {
      path.classList.add("selected");
    }
  }
  const served = largestFirst(
    Object.fromEntries(markers.map((one) => [one.name, one.servedShare])),
  );
  const destinations = selected
    ? destinationText("are sent by DNS to", selected.to, selected.isEstimate)
    : destinationText("are served by", served, markers[0]?.isEstimate);

  const serviceMenu = dropdown(
    "Service",
    [...state.services.map(({ name }) => name), [ALL_SERVICES, "all services"]],
    service || ALL_SERVICES,
    (name) => select("overview", countryCode, name),
  );
  const countryOptions = knownCountries
    .map((country) => [country.code, country.name])
    .sort((a, b) => a[1].localeCompare(b[1]));
  const countryMenu = dropdown(
    "Country",
    [["", "all countries"], ...countryOptions],
    countryCode,
    (code) => select("overview", code, service || ALL_SERVICES),
  );
  const answer = h("span.answer", {}, destinations);
  return h(
    "section.world",
    { "aria-label": "Clients and their regions", "--rows": Math.min(markers.length, REGION_ROWS) },
    h(
      "header",
      {},
      h("h2", {}, "Clients"),
      h("p", {}, "of ", serviceMenu, " in ", countryMenu, " ", answer),
    ),
    requestedCountry &&
      !selected &&
      notice(
        "unknown",
        `No client in “${requestedCountry}” is known, so this shows all countries.`,
      ),
    worldMap,
  );
}

const unknownClients = ({ message }) =>
  section("world", "Clients", null, h("p.empty", {}, `Unknown: ${message}.`));

function severity(region) {
  if (region.state === "down" || region.problem?.level === "page") return 3;
  if (region.problem) return 2;
  if (region.state !== "up" || region.override) return 1;
  return 0;
}

function loadCell({ load }) {
  if (load === null) return "–";
  return [bar(load, { warn: load > 0.75 }), h("span.number", {}, wholePercent(load))];
}

function regionOverrideLink(region) {
  if (region.override) return link(endUrl(region.override), "End override…");
  return link(overrideUrl("drain", region.name), "Drain…");
}

// Load and response times aren't known by service, so the table ignores the selection of the map.
// Only its order follows the map, because measured shares would keep changing places.
function regionTable(service) {
  const shares = regionShares(service);
  const share = (region) => shares[region.name] || 0;
  const rows = regions().sort(
    (a, b) => severity(b) - severity(a) || share(b) - share(a) || b.share - a.share,
  );
  const clientsCell = (region) => [
    bar(region.sentShare),
    h("span.number", {}, clientShare(region.sentShare, region.isEstimate)),
  ];
  const columns = [
    ["Region", (region) => [regionIcon(region), regionLink(region.name)]],
    ["Sent by DNS", clientsCell, "number"],
    ["Served", (region) => clientShare(region.servedShare, region.isEstimate), "number"],
    ["Requests/s", (region) => count(region.requests_per_s), "number.desktop-only"],
    ["Load", loadCell, "number.desktop-only"],
    errorColumn(AT_SERVERS, (region) => region.server_error_rate, ".desktop-only"),
    errorColumn(SEEN_BY_CLIENTS, (region) => region.error_rate),
    ["p95", (region) => latency(region.p95_s), "number.desktop-only"],
    ["~Override", regionOverrideLink, "action.desktop-only"],
  ];
  return section(
    "regions",
    "Regions",
    h("p", {}, `all services, ${PERIOD}`, !hasMeasuredShares() && "; shares by client networks"),
    table("Regions", columns, rows, { limit: REGION_ROWS }),
    estimateNote(rows),
  );
}

function countryRegions(destinations, isEstimate) {
  return destinations
    .filter(([, share]) => share > 0.02)
    .slice(0, 2)
    .map(([region, share], index) =>
      h(
        index ? "span.desktop-only" : "span",
        {},
        index ? ", " : "",
        region ? regionLink(region) : "no region",
        share < 0.98 ? ` ${clientShare(share, isEstimate)}` : "",
      ),
    );
}

function countryTable(service) {
  const showsServed = forwarded(service).length > 0 && canEstimateCountries(service);
  const columns = [
    ["Country", ({ code, name }) => link(`#overview/${code}/${service || ALL_SERVICES}`, name)],
    ["Clients", (country) => clientShare(country.share, country.isEstimate, 1), "number"],
    ["Sent by DNS", (country) => countryRegions(country.to, country.isEstimate), "wrap"],
    showsServed && ["Served (estimate)", (row) => countryRegions(servedBy(row, service)), "wrap"],
  ];
  const options = { limit: 8, moreLabel: "more countries" };
  return section(
    "countries",
    "Countries",
    null,
    estimateNote(countries(service)),
    table("Countries and their regions", columns, countries(service), options),
  );
}

function serviceCell({ service }) {
  const isConfigured = state.services.some(({ name }) => name === service);
  return isConfigured ? link(`#service/${service}`, service) : "other hosts";
}

const BUSIEST_COLUMNS = [
  ["Service", serviceCell, "wrap"],
  ["Requests/s", (row) => `${row.is_partial ? "≥ " : ""}${count(row.requests_per_s)}`, "number"],
  errorColumn(SEEN_BY_CLIENTS, (row) => row.error_rate),
];

function requestsByService() {
  const busiest = state.cluster.busiest_services;
  const wrap = (...content) =>
    section("busiest", "Requests by service", h("p", {}, `all regions, ${PERIOD}`), content);
  if (!busiest) {
    const reason = state.cluster.isolation_reason || "not every region reports them";
    return wrap(h("p.empty", {}, `Unknown: ${reason}.`));
  }
  if (!busiest.length) {
    return wrap(h("p.empty", {}, "No node has reported HTTP requests in the last few seconds."));
  }
  // Sorted by rate, the rows would keep changing places.
  const byName = (a, b) => a.service.localeCompare(b.service);
  const rows = [
    ...busiest.slice(0, BUSIEST_ROWS).sort(byName),
    ...busiest.slice(BUSIEST_ROWS).sort(byName),
  ];
  return wrap(
    table("Requests by service", BUSIEST_COLUMNS, rows, { limit: BUSIEST_ROWS }),
    rows.some((row) => row.is_partial) &&
      h("p.empty", {}, "≥: some nodes don't report this service."),
  );
}

// #overview/COUNTRY/SERVICE. It shows one service by default, because the average of services with
// different policies looks like broken steering.
async function render(...segments) {
  const [country = "", requested = ""] = segments.map(decodeURIComponent);
  if (requested === ALL_SERVICES) {
    state.service = "";
  } else if (requested) {
    const found = await serviceNamed(requested);
    const names = state.services.map(({ name }) => name);
    if (!found) return notFound("service", requested, names, (name) => `#overview//${name}`);
    state.service = found.name;
  }
  const { service } = state;
  // Show the problems even if the map has no data.
  const [{ reason: mapError }] = await Promise.allSettled([
    loadClients(service),
    loadRegionShares(),
  ]);
  return [
    summary(),
    h(
      "div.columns",
      {},
      h(
        "div.side-column",
        {},
        problemList(),
        activeOverrides(link("#overrides", "Set an override")),
        totals(),
        eventList(state.cluster.events, "Recent events", { aside: link("#time", "Timeline") }),
      ),
      h(
        "div.main-column",
        {},
        mapError ? unknownClients(mapError) : mapSection(service, country),
        regionTable(service),
        h("div.pair", {}, requestsByService(), !mapError && countryTable(service)),
      ),
    ),
  ];
}

export const overviewView = { title: "Overview", render, refresh_ms: 900 };
