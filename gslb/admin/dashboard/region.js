// One region: the evidence for its state, and its servers as on HAProxy's stats page.
import {
  SCALES,
  clientShare,
  count,
  counted,
  duration,
  h,
  icon,
  latency,
  median,
  percent,
  wholePercent,
} from "/page/draw.js";
import { get, isInRegion, loadRegionShares, regions, state } from "/page/api.js";
import {
  AT_SERVERS,
  ERROR_RATE_MAX,
  PERIOD,
  SEEN_BY_CLIENTS,
  SERVER,
  dropdown,
  endUrl,
  estimateNote,
  highlightIf,
  isFailing,
  lastCheck,
  link,
  navigate,
  notFound,
  notice,
  overrideUrl,
  problemNotices,
  recentPlot,
  regionIcon,
  section,
  table,
  timestamp,
} from "/page/components.js";
import { historyHeader, poolPlots, serverHistory } from "/page/history.js";

const STALE_S = 5;
// A server is slow if its mean response time exceeds the median of its pool by this factor.
const SLOW_FACTOR = 2;
const SERVER_ROWS = 12;
const DRILL_ICONS = { passed: "ok", failed: "ticket" };
const DRILLS_REFRESH_MS = 30_000;

function age(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  return `${seconds < 10 ? seconds.toFixed(1) : Math.round(seconds)} s ago`;
}

const isStale = (report) => report.age_s > STALE_S;
const reportedState = (report) => (isStale(report) ? "unknown" : report.state);
const reportText = (report) => (isStale(report) ? `${report.state} (stale)` : report.message);

const OBSERVER_COLUMNS = [
  ["Observer", (report) => [icon(reportedState(report)), report.observer], "wrap"],
  ["Report", reportText, "text"],
  ["~Age", (report) => age(report.age_s), "muted.number.desktop-only"],
];

function observerSection(evidence) {
  const reports = Object.entries(evidence).map(([source, report]) => ({
    ...report,
    observer: report.observer ?? source,
  }));
  const content = reports.length
    ? table("Observers", OBSERVER_COLUMNS, reports, { limit: 8 })
    : h("p.empty", {}, "This node is in the region, and has no reports from other nodes.");
  return section("observers", "Observers", null, content);
}

function trafficSection(region) {
  const recentRates = state.recent?.regions[region.name];
  const figure = (title, value) => h("div", {}, h("dt", {}, title), h("dd", {}, value));
  return section(
    "load",
    "Recent requests/s",
    h("p", {}, `all services, ${PERIOD}`),
    h("div.clients.tall", {}, recentPlot(recentRates, region.requests_per_s, SCALES.rate)),
    h(
      "dl.numbers",
      {},
      figure("Requests/s", count(region.requests_per_s)),
      figure("Sent by DNS", clientShare(region.sentShare, region.isEstimate)),
      figure("Served", clientShare(region.servedShare, region.isEstimate)),
      figure("Load", wholePercent(region.load)),
      figure(AT_SERVERS, percent(region.server_error_rate)),
      figure(SEEN_BY_CLIENTS, percent(region.error_rate)),
      figure("p95", latency(region.p95_s)),
    ),
    estimateNote([region]),
  );
}

const isSlow = (server) => server.slowdown > SLOW_FACTOR;
const isOutlier = (server) => isFailing(server) || isSlow(server);
const needsAttention = (server) =>
  !["up", "standby"].includes(server.state) ||
  isOutlier(server) ||
  Object.keys(server.node_states).length > 0;

const serverNameCell = (server) => [
  icon(server.state === "up" && isOutlier(server) ? "ticket" : server.state),
  h("b", {}, server.server),
];
const lastCheckCell = (server) => [
  lastCheck(server),
  h("small", {}, ` ${age(server.check_age_s)}`),
];
const noResponseCell = (server) =>
  highlightIf(server.no_response_share > ERROR_RATE_MAX, percent(server.no_response_share));
const slowdownCell = (server) =>
  server.slowdown === null ? "–" : highlightIf(isSlow(server), server.slowdown.toFixed(1));
const stateAgeCell = (server) => (server.since_s === null ? "–" : duration(server.since_s * 1000));

const SERVER_COLUMNS = [
  ["Server", serverNameCell, "wrap"],
  ["Address", (server) => server.address, "muted.desktop-only.large-only"],
  ["Last check", lastCheckCell, "desktop-only.text"],
  SERVER.weight,
  SERVER.active,
  SERVER.rate,
  SERVER.errors,
  ["No response", noResponseCell, "number.desktop-only"],
  ["Mean time", (server) => highlightIf(isSlow(server), latency(server.average_s)), "number"],
  SERVER.p95,
  ["× median", slowdownCell, "number.desktop-only"],
  ["In this state", stateAgeCell, "number.muted.desktop-only"],
  SERVER.override,
];

// `size` is the number of servers in the pool, or Infinity if that is unknown. A large region
// lists only some of them.
function poolSection(pool, servers, size, history) {
  const isComplete = servers.length >= size;
  let sizeText = counted(servers.length, "server");
  if (!isComplete) {
    sizeText = `${size < Infinity ? counted(size, "server") : "? servers"}, ${count(servers.length)} listed`;
  }
  const scope = h("p", {}, `${sizeText}; the table covers the last 60 s`);
  const wrap = (content) =>
    section("pool", `Pool ${pool}`, scope, poolPlots(history, pool), content);
  if (!servers.length) return wrap(null);

  // An incomplete list may have only unhealthy servers, so its median would mislead.
  const usual_s = isComplete ? median(servers.map((server) => server.average_s)) : null;
  const rows = servers.map((server) => ({
    ...server,
    slowdown: usual_s && server.average_s !== null ? server.average_s / usual_s : null,
  }));
  rows.sort((a, b) => (b.slowdown || 0) - (a.slowdown || 0));
  const notable = rows.filter(needsAttention);
  const normal = rows.filter((server) => !needsAttention(server));
  const limit = rows.length > SERVER_ROWS ? notable.length + 4 : SERVER_ROWS;
  return wrap(table(`Servers of ${pool}`, SERVER_COLUMNS, [...notable, ...normal], { limit }));
}

function poolSections(details, history) {
  if (!details.servers.length) {
    const text = details.unknown_reason
      ? `The servers are unknown: ${details.unknown_reason}.`
      : "This region has no servers.";
    return section("pool", "Servers", null, h("p.empty", {}, text));
  }
  const serversByPool = Object.create(null);
  for (const server of details.servers) {
    serversByPool[server.pool] ??= [];
    serversByPool[server.pool].push(server);
  }
  for (const pool of Object.keys(details.pools)) serversByPool[pool] ??= [];
  return Object.entries(serversByPool).map(([pool, servers]) =>
    poolSection(pool, servers, details.pools[pool] ?? Infinity, history),
  );
}

function unlistedNotice(details) {
  const unlisted = details.total - details.servers.length;
  const reason = "a region reports at most 1,000, the unhealthy ones first";
  return unlisted > 0 && notice("unknown", `${counted(unlisted, "server")} not listed: ${reason}.`);
}

const lastDrills = { drills: [], requested_ms: -Infinity };

// The node searches its whole history for the verdicts, so the view asks seldom, and doesn't wait.
function refreshDrills() {
  if (performance.now() - lastDrills.requested_ms < DRILLS_REFRESH_MS) return;
  lastDrills.requested_ms = performance.now();
  get("/drill-verdicts").then(
    ({ drills }) => Object.assign(lastDrills, { drills }),
    () => Object.assign(lastDrills, { requested_ms: -Infinity }),
  );
}

function drillNotice(region) {
  const drill = lastDrills.drills.find((each) => each.region === region.name);
  if (!drill) return null;
  const title = `Last drill, ${timestamp(drill.at_unix_s)} by ${drill.author}`;
  return notice(DRILL_ICONS[drill.verdict], `${title}: ${drill.verdict} (${drill.reason})`);
}

function heading(region, allRegions) {
  const names = allRegions.map(({ name }) => name);
  const menu = dropdown("Region", names, region.name, (name) => navigate(`region/${name}`));
  const weightText = region.weight < 1 && `its traffic weight is ${region.weight_text}`;
  const button = region.override
    ? link(endUrl(region.override), "End the override…", ".button")
    : link(overrideUrl("drain", region.name), "Drain…", ".button");
  return h(
    "header.title",
    {},
    h("h1", {}, regionIcon(region), " Region ", menu),
    h("p", {}, [region.reason, weightText].filter(Boolean).join("; ")),
    button,
  );
}

// #region/NAME/SECONDS/POOL. Without a name, it shows the first region that has a problem. The other
// two select the history.
async function render(...segments) {
  const [requestedName, span_s, pool] = segments.map(decodeURIComponent);
  await loadRegionShares().catch(() => {});
  const allRegions = regions();
  const region = requestedName
    ? allRegions.find(({ name }) => name === requestedName)
    : (allRegions.find(({ problem }) => problem) ?? allRegions[0]);
  if (!region) {
    const names = allRegions.map(({ name }) => name);
    return notFound("region", requestedName, names, (name) => `#region/${name}`);
  }
  refreshDrills();
  const details = await get(`/regions/${encodeURIComponent(region.name)}`);
  const pools = Object.keys(details.pools);
  if (pool && pools.length && !pools.includes(pool)) {
    return notFound("pool", pool, pools, (name) => `#region/${region.name}/${span_s}/${name}`);
  }
  const history = details.servers.length > 0 && serverHistory(region.name, span_s, pool);
  const problems = state.cluster.problems.filter((problem) => isInRegion(problem, region.name));
  return [
    heading(region, allRegions),
    problemNotices(problems),
    drillNotice(region),
    h("div.columns.even", {}, observerSection(details.evidence), trafficSection(region)),
    unlistedNotice(details),
    history && historyHeader(history),
    poolSections(details, history),
  ];
}

export const regionView = { title: "Regions", render, refresh_ms: 5000 };
