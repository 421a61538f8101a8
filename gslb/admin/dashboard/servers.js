// One table of the servers of all regions, the unhealthy ones first.
import { count, h, icon, latency, percent } from "/page/draw.js";
import { get } from "/page/api.js";
import {
  ERROR_RATE_MAX,
  disagreement,
  highlightIf,
  notice,
  regionLink,
  select,
  serverOverrideLink,
  table,
} from "/page/components.js";

const SEARCH_MAX = 256;

const isFailing = (server) => server.failed_share > ERROR_RATE_MAX;

const nameCell = (server) => [
  icon(server.state === "up" && isFailing(server) ? "outlier" : server.state),
  h("b", {}, server.server),
  h("small.mobile-only", {}, `${server.region}/${server.pool}`),
];

const overrideCell = (server) =>
  serverOverrideLink(`${server.region}/${server.pool}/${server.server}`, server);

const COLUMNS = [
  ["Server", nameCell, "wrap"],
  ["Region", (server) => regionLink(server.region), "desktop-only"],
  ["Pool", (server) => server.pool, "desktop-only"],
  ["Address", (server) => server.address, "muted.desktop-only"],
  ["State", (server) => server.state],
  ["Last check", (server) => disagreement(server) || server.reason, "desktop-only.text"],
  ["Weight", (server) => count(server.weight), "number.desktop-only"],
  ["Active", (server) => count(server.active_requests), "number.desktop-only"],
  ["Requests/s", (server) => count(server.requests_per_s), "number.desktop-only"],
  ["Errors", (server) => highlightIf(isFailing(server), percent(server.failed_share)), "number"],
  ["p95", (server) => latency(server.p95_s), "number.desktop-only"],
  ["~Override", overrideCell, "action"],
];

function summary({ total, matching, not_searched }, search) {
  if (!search) return `${count(total)} servers`;
  const noun = not_searched ? "searched servers" : "servers";
  return `${count(matching)} of ${count(total - not_searched)} ${noun} match`;
}

// #servers/SEARCH
async function render(encodedSearch = "") {
  const search = decodeURIComponent(encodedSearch);
  const result = await get("/cluster/servers", { search });
  const field = h("input.field", {
    type: "search",
    value: search,
    maxlength: SEARCH_MAX,
    placeholder: "name, pool, address or state",
    "aria-label": "Filter the servers",
    oninput: (event) => select("servers", event.target.value),
  });
  const status = h("p", { role: "status" }, summary(result, search));
  const omitted = result.matching - result.servers.length;
  return [
    h("header.title", {}, h("h1", {}, "Servers"), status, field),
    Object.entries(result.unknown_regions).map(([region, reason]) =>
      notice("unknown", "The servers of ", regionLink(region), ` are unknown: ${reason}.`),
    ),
    result.not_searched > 0 &&
      notice(
        "unknown",
        `${count(result.not_searched)} servers are neither listed nor searched: `,
        "a region reports at most 1,000, the unhealthy ones first.",
      ),
    result.servers.length > 0 && table("The servers of all regions", COLUMNS, result.servers),
    omitted > 0 &&
      h("p.empty", {}, `${count(omitted)} more servers aren't shown. Use the filter to find them.`),
  ];
}

export const serversView = { title: "Servers", render, refresh_ms: 5000 };
