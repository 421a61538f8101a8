// One table of the servers of all regions, the unhealthy ones first.
import { count, counted, h, icon } from "/page/draw.js";
import { get } from "/page/api.js";
import {
  SERVER,
  collapse,
  isFailing,
  lastCheck,
  notice,
  regionLink,
  select,
  table,
} from "/page/components.js";

const SEARCH_MAX = 256;

const nameCell = (server) => [
  icon(server.state === "up" && isFailing(server) ? "ticket" : server.state),
  h("b", {}, server.server),
  h("small.mobile-only", {}, `${server.region}/${server.pool}`),
];

const COLUMNS = [
  ["Server", nameCell, "wrap"],
  ["Region", (server) => regionLink(server.region), "desktop-only"],
  ["Pool", (server) => server.pool, "desktop-only"],
  ["Address", (server) => server.address, "muted.desktop-only"],
  ["State", (server) => server.state],
  ["Last check", lastCheck, "desktop-only.text"],
  SERVER.weight.with(2, "number.desktop-only"),
  SERVER.active,
  SERVER.rate,
  SERVER.errors,
  SERVER.p95,
  SERVER.override,
];

function summary({ total, matching, not_searched }, search) {
  if (!search) return counted(total, "server");
  const noun = not_searched ? "searched servers" : "servers";
  return `${count(matching)} of ${count(total - not_searched)} ${noun} match`;
}

function unknownRegions(reasons) {
  const names = Object.keys(reasons);
  const [visible, moreButton] = collapse(
    "unknown regions",
    names,
    3,
    "more regions without a list",
  );
  return [
    visible.map((region) =>
      notice("unknown", "The servers of ", regionLink(region), ` are unknown: ${reasons[region]}.`),
    ),
    moreButton && h("p.sentence", {}, moreButton),
  ];
}

// #servers/SEARCH
async function render(...segments) {
  const search = decodeURIComponent(segments.join("/"));
  const result = await get("/cluster/servers", { search });
  const field = h("input.field", {
    type: "search",
    value: search,
    maxlength: SEARCH_MAX,
    placeholder: "name, pool, address or state",
    "aria-label": "Filter the servers",
    oninput: (event) => select("servers", event.target.value),
  });
  const status = h("p", { role: "status" }, summary(result, search), "; traffic of the last 60 s");
  const omitted = result.matching - result.servers.length;
  return [
    h("header.title", {}, h("h1", {}, "Servers"), status, field),
    unknownRegions(result.unknown_regions),
    result.not_searched > 0 &&
      notice(
        "unknown",
        `${counted(result.not_searched, "server")} can't be listed or searched: `,
        "a region reports at most 1,000, the unhealthy ones first.",
      ),
    result.servers.length > 0 && table("The servers of all regions", COLUMNS, result.servers),
    omitted > 0 &&
      h("p.empty", {}, `${count(omitted)} more servers aren't shown. Use the filter to find them.`),
  ];
}

export const serversView = { title: "Servers", render, refresh_ms: 5000 };
