// One service: which clients get which region, and why.
import { clientShare, count, counted, h, icon, sum, wholePercent } from "/page/draw.js";
import {
  ApiError,
  countries,
  get,
  isInRegion,
  isUnauthorized,
  loadClients,
  regions,
  serviceNamed,
  state,
} from "/page/api.js";
import {
  PERIOD,
  SEEN_BY_CLIENTS,
  dropdown,
  errorColumn,
  estimateNote,
  navigate,
  notFound,
  notice,
  problemNotices,
  regionIcon,
  regionLink,
  section,
  select,
  table,
} from "/page/components.js";
import { sankey } from "/page/sankey.js";

// The diagram groups further countries and regions as "others".
const DIAGRAM_COUNTRIES = 13;
const DIAGRAM_REGIONS = 10;
const TRACE_ROWS = 5;
const ADDRESS_MAX = 64; // characters; an IPv6 prefix has at most 49
const URL_MAX = 2000;
const BODY_SHOWN = 200;

function mergeCountries(group) {
  const total = sum(group.map((country) => country.share));
  const byRegion = {};
  for (const country of group) {
    for (const [region, share] of country.to) {
      byRegion[region] = (byRegion[region] || 0) + (share * country.share) / total;
    }
  }
  const to = Object.entries(byRegion);
  const { isEstimate } = group[0];
  return { name: `${group.length} others`, share: total, isEstimate, isRest: true, to };
}

const mergeRegions = (group) => ({
  name: `${group.length} others`,
  names: group.map((region) => region.name),
  isEstimate: group[0].isEstimate,
});

// The first `limit` items, and one more that `merge` makes of the rest.
function withOthers(items, limit, merge) {
  if (items.length <= limit) return items;
  return [...items.slice(0, limit), merge(items.slice(limit))];
}

function distributionSection(service) {
  const usedRegions = regions(service.name)
    .filter((region) => region.share > 0)
    .sort((a, b) => b.share - a.share);
  const sources = withOthers(countries(service.name), DIAGRAM_COUNTRIES, mergeCountries);
  const targets = withOthers(usedRegions, DIAGRAM_REGIONS, mergeRegions);
  const content =
    sources.length && targets.length
      ? sankey(sources, targets)
      : h("p.empty", {}, "No client gets an answer.");
  return section("distribution", "DNS answers by country", null, estimateNote(sources), content);
}

const ORDINALS = ["first", "second", "third", "fourth", "fifth"];

function allowedCell({ rank, excluded_by }) {
  return rank === null ? `no: ${excluded_by}` : (ORDINALS[rank - 1] ?? `#${rank}`);
}

function upCell(region) {
  if (region.rank === null) return "";
  if (region.state !== "up") return region.state;
  if (region.forced) return "forced";
  return region.votes ? `${region.votes_up}/${region.votes}` : "up";
}

// A standby fails the check for the leader, which is no fault.
const traceIcon = ({ state, region_state, excluded_by }) =>
  icon(excluded_by === "leader" && region_state === "up" ? "standby" : state);

const distanceCell = ({ distance_km }) => (distance_km === null ? "–" : `${count(distance_km)} km`);

const hasWeight = (region) => region.rank !== null && ["up", "unknown"].includes(region.state);

const FACTORS = {
  weight: "Weight",
  health: "Health",
  slow_start: "Slow start",
  passive_health: "Passive health",
};

// The columns of `gslb explain`.
const TRACE_COLUMNS = [
  [
    "Region",
    (region) => [traceIcon(region), region.selected ? h("b", {}, region.name) : region.name],
  ],
  ["Allowed", allowedCell],
  ["Distance", distanceCell, "number.desktop-only"],
  ["Up", upCell],
  ...Object.entries(FACTORS).map(([key, label]) => [
    label,
    (region) => (hasWeight(region) ? wholePercent(region.traffic_weight[key].value) : ""),
    "number.desktop-only",
  ]),
  [
    "Traffic weight",
    (region) => (hasWeight(region) ? wholePercent(region.total_weight) : ""),
    "number",
  ],
];

// The reasons of a region's row, for which the table has no room.
function reasons(region) {
  if (region.rank === null) return [];
  if (!hasWeight(region)) return [`${region.name} is ${region.state}: ${region.reason}`];
  return Object.entries(FACTORS)
    .filter(([key]) => region.traffic_weight[key].reason)
    .map(([key, label]) => `${label} of ${region.name}: ${region.traffic_weight[key].reason}`);
}

// Says which regions the clients of a country get, and why. `lookUp` shows one of their networks.
function countryResult({ name, measured, shares }, lookUp) {
  const regionName = ({ region }) => region || "no region";
  const share = (row) => clientShare(row.share, !measured);
  const example = ({ network }) =>
    network && h("button.more", { onclick: () => lookUp(network) }, network);
  const columns = [
    ["Region", regionName],
    ["Networks", share, "number"],
    ["For example", example, "desktop-only"],
    ["Reason", (row) => row.reason, "text"],
  ];
  const largest = shares
    .slice(0, 3)
    .map((row, index) => [
      index ? ", " : "",
      h("span.name", {}, `${regionName(row)} ${share(row)}`),
    ]);
  const others = shares.length > 3 && ` and ${counted(shares.length - 3, "other")}`;
  return [
    h("p.result", {}, `Clients in ${name} get `, largest, others),
    table("The regions of this country", columns, shares, { limit: 5 }),
    estimateNote([{ isEstimate: !measured }]),
  ];
}

const GUARD_OWNERS = {
  balancer: () => "of the balancer",
  listener: () => "of the listener",
  service: () => "of the service",
  route: () => "of the route",
  path_above: (path) => `of ${path}, which lies above`,
  other_spelling: (path) => `of ${path}, as which a server may read it`,
};

// The steps of a request, each with a label, a text and perhaps the setting that causes it.
function requestSteps(request) {
  const { listener, route, guards, pools, mirror, server_target, server_host, body } = request;
  const guardText = ({ verdict, text, owner, path }) =>
    `${verdict}: ${text} (${GUARD_OWNERS[owner](path)})`;
  const change = ({ action, name, value, only_on_success }) =>
    `${action} ${name}${value && `: ${value}`}${only_on_success ? " (on success)" : ""}`;
  const weights = Object.entries(pools);
  const total = sum(Object.values(pools));
  const pool = ([name, weight]) =>
    weights.length > 1 ? `${name} ${wholePercent(weight / total)}` : name;
  return [
    ["Listener", listener?.text, listener],
    ["Route", route?.text, route],
    ...guards.map((guard) => ["Guard", guardText(guard), guard]),
    ["Guard", server_target && !guards.length && "none"],
    ["Server", server_target && `gets ${server_target} with the Host ${server_host}`],
    ...request.request_headers.map((header) => ["Request", change(header)]),
    ["Pool", weights.map(pool).join(", ")],
    ["Mirror", mirror],
    ...request.response_headers.map((header) => ["Response", change(header)]),
    ["Body", body.slice(0, BODY_SHOWN)],
  ].filter(([, text]) => text);
}

// Says what the client's region does with the request for a URL.
function requestResult(request) {
  const columns = [
    ["Step", ([label]) => label],
    ["Result", ([, text]) => text, "text"],
    ["Line", ([, , setting]) => (setting?.file ? `${setting.file}:${setting.line}` : ""), "wrap"],
  ];
  const steps = requestSteps(request);
  return [
    h("p.result", {}, request.summary),
    steps.length > 0 && table("The steps of the request", columns, steps),
    request.notes.map((text) => h("p.sentence", {}, text)),
  ];
}

// Shows a response of /explain or /explain-request, as `gslb explain` does.
function trace(explanation, lookUp) {
  const { answers, location, client, country, reason } = explanation;
  const answer = answers.A.regions.length ? answers.A : answers.AAAA;
  const addresses = answer.addresses.join(", ") || "no address";
  const locationName = location
    ? [location.name, location.country].filter(Boolean).join(", ")
    : "an unknown location";
  const notes = [
    explanation.summary,
    reason && `Reason: ${reason}.`,
    ...explanation.spillover.map((text) => `${text}.`),
    ...explanation.regions.slice(0, TRACE_ROWS).flatMap(reasons),
    ...explanation.family_notes,
    explanation.claim_note,
    explanation.subnet_note,
  ];
  const caveats = [
    explanation.stale && "Some regions have only their last known state.",
    explanation.seen_from &&
      `This is the view of the node in ${explanation.seen_from}. The edges may answer differently.`,
    ...explanation.worker_problems.map((text) => `This node: ${text}.`),
  ];
  return [
    caveats.filter(Boolean).map((text) => notice("unknown", text)),
    explanation.request && requestResult(explanation.request),
    country && countryResult(country, lookUp),
    h(
      country ? "p.result.example" : "p.result",
      {},
      `${country ? "For example, " : ""}${client} gets `,
      h("b", {}, answer.regions.join(", ") || "no region"),
      h("small", {}, `${addresses} for ${answer.ttl_s} s. ${client} is in ${locationName}.`),
    ),
    table("Regions and the reasons", TRACE_COLUMNS, explanation.regions, { limit: TRACE_ROWS }),
    notes.filter(Boolean).map((text) => h("p.sentence", {}, text)),
  ];
}

const isUrl = (name) => name.includes("/");

// Returns the `explanation` for a name or a URL, or else why there is none as `refusal`.
async function fetchExplanation(name, client, without) {
  if (!client) return { refusal: "No client is known. Enter an IP address." };
  const [path, subject] = isUrl(name)
    ? ["/explain-request", { url: name }]
    : ["/explain", { name }];
  try {
    return { explanation: await get(path, { ...subject, client, ...(without && { without }) }) };
  } catch (error) {
    if (!(error instanceof ApiError) || isUnauthorized(error)) throw error;
    return { refusal: error.message };
  }
}

function lookupForm(address, name, onSubmit) {
  const field = h("input.field", {
    name: "address",
    value: address,
    maxlength: ADDRESS_MAX,
    placeholder: "IP address or country",
    "aria-label": "IP address or country",
    autocomplete: "off",
    spellcheck: "false",
  });
  const urlField = h("input.field", {
    name: "url",
    value: name,
    maxlength: URL_MAX,
    placeholder: "URL (optional)",
    "aria-label": "URL",
    autocomplete: "off",
    spellcheck: "false",
  });
  const submit = (event) => {
    event.preventDefault();
    // Not `field`: after a refresh, the form may hold the field of another render.
    const { elements } = event.target;
    onSubmit(elements.address.value.trim(), elements.url.value.trim());
  };
  const button = h("button.button", {}, "Look up");
  return h("form.sentence.actions", { onsubmit: submit }, field, urlField, button);
}

// `client` is a country, an IP address or a prefix; "" is the country with the most clients.
// `downRegion` is a region that is assumed to be down, and `subject` a name or a URL to look up, or "".
async function lookupSection(service, client, downRegion, subject) {
  const knownCountries = countries(service.name).filter((country) => country.code);
  const { explanation, refusal } = await fetchExplanation(
    subject || service.name,
    client || knownCountries[0]?.code,
    downRegion,
  );
  const selectClient = (value) => select("service", service.name, value, downRegion, subject);
  const result = explanation
    ? trace(explanation, selectClient)
    : h("p.refused", {}, icon("ticket"), ` ${refusal}`);

  const { code = "", name = "choose a country" } = explanation?.country ?? {};
  const countryOptions = knownCountries
    .map((option) => [option.code, option.name])
    .sort((a, b) => a[1].localeCompare(b[1]));
  if (!countryOptions.some(([option]) => option === code)) countryOptions.unshift([code, name]);
  const failureOptions = [
    ["", "nothing changes"],
    ...service.regions.map((region) => [region, `${region} were down`]),
  ];
  return section(
    "explain",
    subject && !isUrl(subject) ? `Client lookup for ${subject}` : "Client lookup",
    null,
    // An empty address leaves the country that is chosen below it.
    lookupForm(client === code ? "" : client, subject, (address, name) =>
      select("service", service.name, address || (client === code ? code : ""), downRegion, name),
    ),
    h(
      "p.sentence",
      {},
      "or clients in ",
      dropdown("Country", countryOptions, code, selectClient),
      " if ",
      dropdown("Region that is assumed to be down", failureOptions, downRegion, (region) =>
        select("service", service.name, client, region, subject),
      ),
    ),
    h("div.trace", {}, result),
  );
}

function regionSection(service) {
  const rows = regions(service.name)
    .filter((region) => service.regions.includes(region.name))
    .sort((a, b) => b.share - a.share);
  // Only the busiest services have figures.
  const live = state.cluster.busiest_services?.find((row) => row.service === service.name)?.regions;
  const traffic = (region) => live?.[region.name] ?? { requests_per_s: null, error_rate: null };
  const columns = [
    ["Region", (region) => [regionIcon(region), regionLink(region.name)], "wrap"],
    ["Sent by DNS", (region) => clientShare(region.share, region.isEstimate), "number"],
    ["Served", (region) => clientShare(region.servedShare, region.isEstimate), "number"],
    ["Received/s", (region) => count(traffic(region).requests_per_s), "number.desktop-only"],
    errorColumn(SEEN_BY_CLIENTS, (region) => traffic(region).error_rate),
  ];
  return section(
    "regions",
    "Requests by region",
    h("p", {}, `this service, ${PERIOD}`),
    table("The service in its regions", columns, rows, { limit: 8 }),
    estimateNote(rows),
  );
}

const claimText = ({ region, reason }) => (reason ? `${region}: ${reason}` : region);

// The names that clusters claim, those in trouble first. Each links to its client lookup.
async function claimSection(service, client) {
  const { total, names, stale_regions } = await get("/claims", { service: service.name });
  const link = ({ name }) => {
    const route = [service.name, client, "", name].map(encodeURIComponent).join("/");
    return h("a", { href: `#service/${route}` }, name);
  };
  const columns = [
    ["Name", link, "wrap"],
    ["Namespaces", (row) => row.namespaces.join(", "), "text"],
    ["Regions", (row) => row.regions.map(claimText).join("; "), "text"],
  ];
  const content = total
    ? table("The claimed names and their regions", columns, names, { limit: 8 })
    : h("p.empty", {}, "No cluster claims a name.");
  const listed = names.length < total ? `, ${count(names.length)} listed` : "";
  return section(
    "claims",
    "Claimed names",
    h("p", {}, counted(total, "name"), listed),
    stale_regions.length > 0 &&
      notice("unknown", `The claims of ${stale_regions.join(", ")} may be out of date.`),
    content,
  );
}

function heading(service, client) {
  const names = state.services.map(({ name }) => name);
  const open = (name) => navigate(`service/${name}/${encodeURIComponent(client)}`);
  const policies = h("b", {}, service.policies.join(", then ") || "list order");
  return h(
    "header.title",
    {},
    h("h1", {}, "Service ", dropdown("Service", names, service.name, open)),
    h("p", {}, "steered by ", policies, ` to ${counted(service.regions.length, "region")}`),
    h("a.button", { href: `#maintenance/${service.name}` }, "Maintenance…"),
  );
}

// Without a region, `service_down` is about several services, which its headline names.
const affects = (problem, service) =>
  problem.subject.service === service.name ||
  (problem.rule === "service_down" && !problem.subject.region) ||
  service.regions.some((region) => isInRegion(problem, region));

// #service/NAME/CLIENT/DOWN_REGION/NAME_OR_URL
async function render(...segments) {
  const [requestedName = "", client = "", downRegion = "", subject = ""] =
    segments.map(decodeURIComponent);
  const wanted = requestedName || state.service || state.services[0]?.name;
  if (!wanted) return [h("h1", {}, "Services"), h("p.empty", {}, "No service is configured.")];
  const service = await serviceNamed(wanted);
  if (!service) {
    const names = state.services.map(({ name }) => name);
    return notFound("service", wanted, names, (name) => `#service/${name}`);
  }
  if (downRegion && !service.regions.includes(downRegion)) {
    const url = (name) => `#service/${service.name}/${encodeURIComponent(client)}/${name}`;
    return notFound("region", downRegion, service.regions, url);
  }
  state.service = service.name;
  await loadClients(service.name);
  const distribution = distributionSection(service);
  const traffic = regionSection(service);
  const lookup = await lookupSection(service, client, downRegion, subject);
  const claims = service.takes_claims && (await claimSection(service, client));
  const problems = state.cluster.problems.filter((problem) => affects(problem, service));
  return [
    heading(service, client),
    problemNotices(problems),
    h("div.columns.even", {}, distribution, h("div.main-column", {}, lookup, claims, traffic)),
  ];
}

export const serviceView = { title: "Services", render, refresh_ms: 2000 };
