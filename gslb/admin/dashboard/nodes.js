// All nodes of the cluster, with their state, version and traffic.
import { count, h, icon, latency } from "/page/draw.js";
import { get, state } from "/page/api.js";
import {
  AT_SERVERS,
  PERIOD,
  SEEN_BY_CLIENTS,
  errorColumn,
  link,
  notice,
  section,
  table,
  timestamp,
} from "/page/components.js";

const STATE_ICONS = { up: "up", unreachable: "down", rejected: "ticket" };

const nameCell = (node) => [
  icon(STATE_ICONS[node.state] ?? "unknown"),
  node.region ? link(`#region/${node.region}`, node.name) : node.name,
];

function stateCell(node) {
  if (node.state === "up" || !node.last_seen_unix_s) return node.condition ?? node.state;
  return `${node.state} since ${timestamp(node.last_seen_unix_s)}`;
}

const COMMON_COLUMNS = [
  ["Node", nameCell, "wrap"],
  ["State", stateCell, "wrap"],
  ["Version", (node) => node.version ?? "–"],
];
const EDGE_COLUMNS = [
  ...COMMON_COLUMNS,
  ["Queries/s", (node) => count(node.queries_per_s), "number"],
];
const REGION_COLUMNS = [
  ...COMMON_COLUMNS,
  ["Requests/s", (node) => count(node.requests_per_s), "number"],
  errorColumn(AT_SERVERS, (node) => node.server_error_rate, ".desktop-only"),
  errorColumn(SEEN_BY_CLIENTS, (node) => node.error_rate, ".desktop-only"),
  ["p95", (node) => latency(node.p95_s), "number.desktop-only"],
];

function nodeSection(title, columns, nodes, aside = null) {
  const content = nodes.length ? table(title, columns, nodes) : h("p.empty", {}, "No known nodes.");
  return section("nodes", title, aside, content);
}

function versionSummary(nodes) {
  const versions = [...new Set(nodes.map((node) => node.version).filter(Boolean))].sort();
  if (versions.length === 0) return null;
  if (versions.length === 1) return `version ${versions[0]}`;
  return [icon("ticket"), ` Nodes run different versions: ${versions.join(", ")}`];
}

// #nodes
async function render() {
  const { nodes } = await get("/nodes");
  const { isolation_reason } = state.cluster;
  const withRole = (role) => nodes.filter((node) => node.role === role);
  return [
    h("header.title", {}, h("h1", {}, "Nodes"), h("p", {}, versionSummary(nodes))),
    isolation_reason && notice("ticket", `Other nodes are unknown: ${isolation_reason}.`),
    h(
      "div.columns.even",
      {},
      nodeSection("Edges (DNS)", EDGE_COLUMNS, withRole("edge")),
      nodeSection("Region nodes (HTTP)", REGION_COLUMNS, withRole("region"), h("p", {}, PERIOD)),
    ),
  ];
}

export const nodesView = { title: "Nodes", render, refresh_ms: 2000 };
