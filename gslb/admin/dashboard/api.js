// The client of this node's admin API, and the latest data from it.
// Everything that the dashboard shows comes through this module.

const API_PREFIX = "/v1";
const POLL_INTERVAL_MS = 10_000;
const READ_TIMEOUT_MS = 15_000;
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

/** A request that got no complete response. */
export class NoResponse extends Error {}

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
  // A view waits for its data, so a read must end. A change may take as long as it needs.
  const signal = method === "GET" || query?.dry_run ? AbortSignal.timeout(READ_TIMEOUT_MS) : null;
  const noResponse = (cause) => {
    throw new NoResponse("the node did not respond", { cause });
  };
  const options = { method, headers, signal, body: body && JSON.stringify(body) };
  const response = await fetch(url, options).catch(noResponse);
  if (!response.ok) throw new ApiError(response.status, await response.json().catch(() => ({})));
  return response.json().catch(noResponse);
}
export const get = (path, query) => request("GET", path, query);
export const post = (path, body, query) => request("POST", path, query, body);

export const forgetToken = () => sessionStorage.removeItem(TOKEN_KEY);

/** Keeps a token until this tab is closed. Throws an error unless the node accepts it. */
export async function signIn(token) {
  if (!isSecureContext) throw new Error("Signing in requires HTTPS: see docs/howto/admin.md");
  const previous = sessionStorage.getItem(TOKEN_KEY);
  sessionStorage.setItem(TOKEN_KEY, token);
  try {
    // Without operators, a wrong token gets the rights of a reader on the node's own host.
    const user = await get("/session");
    if (!user.name && !user.may_operate) throw new ApiError(401, {});
  } catch (error) {
    if (previous) sessionStorage.setItem(TOKEN_KEY, previous);
    else forgetToken();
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
  // When a node that no longer responds was last heard, in Unix milliseconds; 0 while it responds.
  unreachableSince: 0,
  // Whether the node has refused the token since the start, so that no more data arrives.
  isRevoked: false,
  user: { name: "", may_operate: false },
};
let clusterReceivedAt = 0;
let heardAt = 0; // a heartbeat says that `state.cluster` is still current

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
  heardAt = clusterReceivedAt;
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
    delete state.clients[service]; // It would show clients in a region that they have left.
    throw error;
  }
}

/** Fetches the list of services, which a new configuration may have changed. */
async function loadServices() {
  const isFirst = !state.services.length;
  state.services = (await get("/services")).services;
  if (isFirst || (state.service && !findService(state.service))) {
    state.service = state.services[0]?.name ?? "";
  }
}

const findService = (name) => state.services.find((service) => service.name === name);

/** The service with this name, or undefined. It may be newer than `state.services`. */
export async function serviceNamed(text) {
  const name = text.toLowerCase();
  if (!findService(name)) await loadServices();
  return findService(name);
}

async function refreshRecent() {
  const isFirst = !state.recent;
  state.recent = await get("/timeline", { from: "15m" }).catch(() => null);
  if (isFirst && state.recent) notify("loaded");
}

let stream = null;
let streamActiveAt = 0;

// Reads server-sent events until the stream ends. EventSource can't send the token in a header.
async function readStream(signal) {
  const response = await fetch(`${API_PREFIX}/stream`, { headers: authorization(), signal });
  if (!response.ok) throw new ApiError(response.status, {});
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    streamActiveAt = performance.now();
    heardAt = streamActiveAt;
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
  streamActiveAt = performance.now();
  try {
    await readStream(signal);
  } catch (error) {
    if (isUnauthorized(error)) return markRevoked();
  }
  if (signal.aborted) return;
  markUnreachable();
  setTimeout(connectStream, RECONNECT_DELAY_MS);
}

function markRevoked() {
  state.isRevoked = true;
  stream = null;
  notify("revoked");
}

function markUnreachable() {
  if (state.unreachableSince) return;
  state.unreachableSince = nodeTime() - (performance.now() - heardAt);
  notify("cluster");
}

// Neither a frozen node nor a broken tunnel closes the connection, so only a timeout detects them.
function checkStreamTimeout() {
  if (!stream || performance.now() - streamActiveAt < STREAM_TIMEOUT_MS) return;
  markUnreachable();
  connectStream();
}

// Fetches what the stream doesn't bring. A hidden tab has none, but its title is still in sight.
function poll() {
  if (state.isRevoked) return;
  if (document.hidden) {
    get("/cluster").then(onClusterResponse, (error) =>
      isUnauthorized(error) ? markRevoked() : markUnreachable(),
    );
  } else {
    refreshRecent();
    loadServices().catch(() => {}); // The header shows that the node isn't responding.
  }
}

/** Fetches the initial data, and keeps `state` up to date from then on. */
export async function start() {
  const [cluster] = await Promise.all([get("/cluster"), loadServices()]);
  onClusterResponse(cluster);
  refreshRecent();
  setInterval(poll, POLL_INTERVAL_MS);
  setInterval(checkStreamTimeout, 1000);
  document.addEventListener("visibilitychange", () => {
    connectStream();
    poll();
  });
  connectStream();
}

// Derived data
const countryNames = new Intl.DisplayNames(["en"], { type: "region" });
const shortCountryNames = new Intl.DisplayNames(["en"], { type: "region", style: "short" });

export function countryName(code, names = countryNames) {
  try {
    return code ? names.of(code) : "unknown location";
  } catch {
    return code;
  }
}

/** Whether a text such as "jp", "Japan" or "UK" names the country with this code. */
export const namesCountry = (text, code) =>
  [code, countryName(code), countryName(code, shortCountryNames)].some(
    (name) => name.localeCompare(text, "en", { sensitivity: "base" }) === 0,
  );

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

/** Whether the regions' shares of all services are counted requests, and not client networks. */
export const hasMeasuredShares = () =>
  state.cluster.regions.some((region) => region.received !== null);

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
  const missing = isMeasured || state.clients[service] ? 0 : null;
  return state.cluster.regions.map((region) => {
    const overrides = state.cluster.overrides.filter(({ target }) => target === region.name);
    const hasLoad = region.capacity && region.requests_per_s !== null;
    // DNS may go on naming a region that is down, such as the last leader.
    const estimate = region.condition === "down" ? 0 : served[region.name];
    return {
      ...region,
      share: current[region.name] || 0,
      isEstimate: !isMeasured && isSample(service),
      sentShare: (isMeasured ? region.received : current[region.name]) ?? missing,
      servedShare: (isMeasured ? region.served : estimate) ?? missing,
      load: hasLoad ? region.requests_per_s / region.capacity : null,
      problem: state.cluster.problems.find((problem) => isInRegion(problem, region.name)),
      override: overrides.find(({ action }) => !action.startsWith("weight")) ?? overrides[0],
    };
  });
}
