// The client of this node's admin API, and the latest data from it.
// Everything that the dashboard shows comes through this module.

const API_PREFIX = "/v1";
const RECENT_INTERVAL_MS = 10_000;
const RECONNECT_DELAY_MS = 2000;
const STREAM_TIMEOUT_MS = 12_000;
const REORDER_WINDOW_MS = 5000;
const TOKEN_KEY = "token";

/** A response with an error status. */
export class ApiError extends Error {
  constructor(status, body) {
    super(body.error || `the node responded with status ${status}`);
    this.status = status;
    this.body = body;
  }
}

export const isUnauthorized = (error) => error instanceof ApiError && error.status === 401;

// The token is not in a cookie, because browsers send cookies to every port of a host.
function authorization() {
  const token = sessionStorage.getItem(TOKEN_KEY);
  return token ? { Authorization: `Bearer ${token}` } : {};
}

async function request(method, path, query, body) {
  const headers = authorization();
  if (body) headers["Content-Type"] = "application/json";
  const url = API_PREFIX + (query ? `${path}?${new URLSearchParams(query)}` : path);
  const response = await fetch(url, { method, headers, body: body && JSON.stringify(body) });
  const result = await response.json().catch(() => ({}));
  if (!response.ok) throw new ApiError(response.status, result);
  return result;
}
export const get = (path, query) => request("GET", path, query);
export const post = (path, body, query) => request("POST", path, query, body);

export const forgetToken = () => sessionStorage.removeItem(TOKEN_KEY);

/** Keeps a token until this tab is closed. Throws an error unless the node accepts it. */
export async function signIn(token) {
  if (!isSecureContext) throw new Error("Signing in requires HTTPS: see docs/howto/admin.md");
  sessionStorage.setItem(TOKEN_KEY, token);
  try {
    // On the node's own host, a wrong token gets the rights of an anonymous reader.
    const user = await get("/session");
    if (!user.name && !user.may_operate) throw new ApiError(401, {});
  } catch (error) {
    forgetToken();
    throw isUnauthorized(error) ? new Error("Invalid token") : error;
  }
}

export const state = {
  // The response of /cluster.
  cluster: null,
  // The responses of /clients, by service; "" stands for all services. See `loadClients`.
  clients: {},
  services: [],
  // The selected service, initially the first one in the configuration; "" for all.
  service: "",
  // The response of /timeline for the last 15 minutes.
  recent: null,
  // When this node stopped responding, in Unix milliseconds; 0 while it responds.
  unreachableSince: 0,
  user: { name: "", may_operate: false },
};
let clusterReceivedAt = 0;

/** The time in Unix milliseconds by the node's clock. The browser's clock may be wrong. */
export const nodeTime = () => state.cluster.at * 1000 + performance.now() - clusterReceivedAt;

const listeners = new Set();

/**
 * Calls `listener` with "cluster" after each update of `state.cluster`, before that with "steering"
 * if clients may have moved, with "loaded" for data that no view waits for, and with "revoked"
 * after a 401.
 */
export const subscribe = (listener) => listeners.add(listener);

export function notify(change) {
  for (const listener of listeners) listener(change);
}

function setCluster(cluster) {
  const steeringChanged = cluster.steering_version !== state.cluster?.steering_version;
  state.cluster = cluster;
  state.unreachableSince = 0;
  clusterReceivedAt = performance.now();
  if (steeringChanged) notify("steering");
  notify("cluster");
}

let clusterFetchedAt = 0;

function onClusterResponse(cluster) {
  clusterFetchedAt = performance.now();
  setCluster(cluster);
}

// A response can overtake an event of the stream, which is then out of date. Outside of that
// window, an earlier timestamp means that the node's clock was set back.
function onClusterEvent(cluster) {
  const isOutdated =
    cluster.at < state.cluster.at &&
    performance.now() - clusterFetchedAt < REORDER_WINDOW_MS &&
    !state.unreachableSince;
  if (!isOutdated) setCluster(cluster);
}

/** Fetches the cluster's state, so that the user sees a change without waiting for the stream. */
export const refreshCluster = () => get("/cluster").then(onClusterResponse, () => {});

/**
 * Brings `state.clients[service]` up to date. A view calls it before it renders, so that its map
 * agrees with its headline, and the node calculates only the maps that somebody looks at.
 */
export async function loadClients(service) {
  const version = state.cluster.steering_version;
  if (state.clients[service]?.version === version) return;
  try {
    state.clients[service] = { ...(await get("/clients", service && { service })), version };
  } catch (error) {
    if (!state.clients[service]) throw error; // Otherwise keep the last one until the next render.
  }
}

async function refreshRecent() {
  const isFirst = !state.recent;
  try {
    state.recent = await get("/timeline", { from: "15m" });
  } catch {
    return; // Keep the last response.
  }
  if (isFirst) notify("loaded");
}

let stream = null;
let streamActiveAt = 0;

function markStreamActive() {
  streamActiveAt = performance.now();
}

// Reads server-sent events until the stream ends. EventSource can't send the token in a header.
async function readStream(signal) {
  const response = await fetch(`${API_PREFIX}/stream`, { headers: authorization(), signal });
  if (!response.ok) throw new ApiError(response.status, {});
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    markStreamActive();
    const events = (incomplete + value).split("\n\n");
    incomplete = events.pop();
    for (const event of events) {
      if (event.startsWith("data:")) onClusterEvent(JSON.parse(event.slice("data:".length)));
    }
  }
}

// Only visible tabs have a stream, because browsers open at most six connections to one address.
async function connectStream() {
  stream?.abort();
  stream = document.hidden ? null : new AbortController();
  if (!stream) return;
  const { signal } = stream;
  markStreamActive();
  try {
    await readStream(signal);
  } catch (error) {
    if (isUnauthorized(error)) return notify("revoked");
  }
  if (signal.aborted) return;
  markUnreachable();
  setTimeout(connectStream, RECONNECT_DELAY_MS);
}

function markUnreachable() {
  if (state.unreachableSince) return;
  state.unreachableSince = nodeTime();
  notify("cluster");
}

// A frozen node doesn't close its connections, so only a timeout detects it.
function checkStreamTimeout() {
  if (stream && performance.now() - streamActiveAt > STREAM_TIMEOUT_MS) markUnreachable();
}

/** Fetches the initial data, and keeps `state` up to date from then on. */
export async function start() {
  const [cluster, { services }] = await Promise.all([get("/cluster"), get("/services")]);
  state.services = services;
  state.service = services[0]?.name ?? "";
  onClusterResponse(cluster);
  refreshRecent();
  setInterval(() => {
    if (!document.hidden) refreshRecent();
  }, RECENT_INTERVAL_MS);
  setInterval(checkStreamTimeout, 1000);
  document.addEventListener("visibilitychange", connectStream);
  connectStream();
}

// Derived data
const countryNames = new Intl.DisplayNames(["en"], { type: "region" });

export function countryName(code) {
  try {
    return code ? countryNames.of(code) : "unknown location";
  } catch {
    return code;
  }
}

/** Whether the clients of a service are a built-in sample, because too few real ones are known. */
export const isSample = (service) => !state.clients[service]?.measured;

// A location's `share` is its share of all clients. `current` and `previous` map region names to
// their shares of the location's clients.
const locationsOf = (service) => state.clients[service]?.locations ?? [];

const largestRegion = (shares) => Object.entries(shares).sort((a, b) => b[1] - a[1])[0]?.[0] || "";

// The region whose share exceeds its share in `baseline` the most; "" if none does by over 1 %.
function largestGain(shares, baseline) {
  const gains = Object.entries(shares)
    .map(([region, share]) => [region, share - (baseline[region] || 0)])
    .filter(([, gain]) => gain > 0.01);
  return largestRegion(Object.fromEntries(gains));
}

/**
 * Adds the regions `from` and `to` to each location, for the map. If its clients have moved, these
 * are the ends of the move. Otherwise both are the region that most of them go to.
 */
export const clientFlows = (locations) =>
  locations.map((location) => ({
    ...location,
    to: largestGain(location.current, location.previous) || largestRegion(location.current),
    from: largestGain(location.previous, location.current) || largestRegion(location.previous),
  }));

export const flowsOf = (service) => clientFlows(locationsOf(service));

/** Each region's share of the clients of a service. `period` is "current" or "previous". */
export function regionShares(service = "", period = "current") {
  const shares = {};
  for (const location of locationsOf(service)) {
    for (const [region, share] of Object.entries(location[period])) {
      shares[region] = (shares[region] || 0) + location.share * share;
    }
  }
  return shares;
}

/** The requests of a service that regions forward to each other. */
export const forwarded = (service = "") =>
  state.cluster.forwarded.filter((row) => row.service === service);

/** Turns the shares of clients that DNS sends to each region into those that each region serves. */
export function afterForwarding(byDns, service) {
  const served = { ...byDns };
  for (const { region, destination, fraction } of forwarded(service)) {
    const share = (byDns[region] || 0) * fraction;
    served[region] = Math.max(0, (served[region] || 0) - share);
    served[destination] = (served[destination] || 0) + share;
  }
  return served;
}

/** The countries of a service's clients, largest first. `to` lists pairs of region and share. */
export function countries(service = "") {
  const byCode = {};
  for (const location of locationsOf(service)) {
    byCode[location.country] ??= {
      code: location.country,
      name: countryName(location.country),
      network: location.network,
      share: 0,
      isEstimate: isSample(service),
      byRegion: {},
    };
    const country = byCode[location.country];
    country.share += location.share;
    for (const [region, share] of Object.entries(location.current)) {
      country.byRegion[region] = (country.byRegion[region] || 0) + location.share * share;
    }
  }
  const destinations = (country) =>
    Object.entries(country.byRegion)
      .map(([region, share]) => [region, share / country.share])
      .sort((a, b) => b[1] - a[1]);
  return Object.values(byCode)
    .map((country) => ({ ...country, to: destinations(country) }))
    .sort((a, b) => b.share - a.share);
}

/** Whether a problem is in a region: `eu-west/web/web-1`, `api@eu-west` and `eu-west` all are. */
export const isInRegion = (problem, region) => problem.subject.region === region;

const hasMeasuredShares = () => state.cluster.regions.some((region) => region.received !== null);

/** Fetches what `regions()` needs for all services. */
export async function loadRegionShares() {
  if (!hasMeasuredShares()) await loadClients("");
}

/** The regions with their share of a service's clients, their load, worst problem and override. */
export function regions(service = "") {
  const current = regionShares(service);
  const served = afterForwarding(current, service);
  // For all services, the tables have the same measurements as `gslb status`. For one service, or
  // with external load balancers, there is only the estimate from the client networks.
  const isMeasured = !service && hasMeasuredShares();
  return state.cluster.regions.map((region) => {
    const overrides = state.cluster.overrides.filter(({ target }) => target === region.name);
    const hasLoad = region.capacity && region.requests_per_s !== null;
    // DNS may go on naming a region that is down, such as the last leader.
    const estimate = region.condition === "down" ? 0 : served[region.name];
    return {
      ...region,
      share: current[region.name] || 0,
      isEstimate: !isMeasured && isSample(service),
      sentShare: (isMeasured ? region.received : current[region.name]) || 0,
      servedShare: (isMeasured ? region.served : estimate) || 0,
      load: hasLoad ? region.requests_per_s / region.capacity : null,
      problem: state.cluster.problems.find((problem) => isInRegion(problem, region.name)),
      override: overrides.find(({ action }) => !action.startsWith("weight")) ?? overrides[0],
    };
  });
}
