// The demo's buttons Kill, Slow and Errors, above every view.
// Only the edges of `gslb demo` serve this file.
import { h } from "/page/draw.js";
import { get, isUnauthorized, post, state } from "/page/api.js";
import { actionLabel, endUrl, link, targetPattern } from "/page/components.js";

const MEASURING_INTERVAL_MS = 200;
const IDLE_INTERVAL_MS = 2000;
const FAILOVER_MAX_S = 10; // a normal failover takes less
const FAULTS = {
  slow: { label: "Slow", status: "Its checks pass, but its servers answer late" },
  errors: { label: "Errors", status: "Its checks pass, but its servers answer with 500" },
};

const panel = h("section.demo-panel", { "aria-label": "Demo" });
const errorMessage = h("p.demo-problem", { role: "alert" });
const cards = new Map();
let pollTimer = 0;
let latestRequest = 0;

const seconds = (value) => `${value.toFixed(1)} s`;

// The override that keeps a region out of the DNS answers for a service, if there is one.
function excludingOverride(region, service) {
  return state.cluster?.overrides.find(({ target, action }) => {
    if (!["down", "drain", "weight:0"].includes(action)) return false;
    const pattern = targetPattern(target);
    return pattern.test(region) || pattern.test(`${service}@${region}`);
  });
}

function runningStatus({ name, fault, waiting_s, took_s }, service) {
  if (fault) return FAULTS[fault].status;
  const override = excludingOverride(name, service);
  if (override) {
    return [
      `Running, but an override keeps it out of DNS: ${actionLabel(override.action)}. `,
      link(endUrl(override), "End…"),
    ];
  }
  if (waiting_s !== null) return `Started. Waiting for health checks: ${Math.floor(waiting_s)} s`;
  return took_s === null ? "Running" : `Running. Back in DNS after ${seconds(took_s)}`;
}

function killedStatus({ waiting_s, took_s, moved_to }) {
  if (took_s !== null) {
    const regions = moved_to.map((name, index) => [index ? " and " : " to ", h("span", {}, name)]);
    return ["Killed. DNS failed over in ", h("b", {}, seconds(took_s)), regions];
  }
  if (waiting_s === null) return "Not running";
  if (waiting_s > FAILOVER_MAX_S) {
    return "Killed, but still in DNS. Are all regions down, or is it forced up?";
  }
  return `Killed. Waiting for the failover: ${seconds(waiting_s)}`;
}

// The elements of a card stay, and only their text changes. A button that is replaced would lose
// a click, and the focus.
function addCard(name) {
  const card = {
    status: h("p"),
    button: h("button.button", { onclick: () => send(name, card.running ? "kill" : "start") }),
    faultButtons: new Map(),
  };
  for (const fault of Object.keys(FAULTS)) {
    const onclick = () => send(name, card.fault === fault ? "repair" : fault);
    card.faultButtons.set(fault, h("button.button", { onclick }));
  }
  card.element = h(
    "li",
    { "data-region": name },
    h("div", {}, h("b", {}, name), card.status),
    h("div.demo-buttons", {}, card.button, ...card.faultButtons.values()),
  );
  panel.querySelector("ul").append(card.element);
  cards.set(name, card);
  return card;
}

function attachPanel(service) {
  const introduction = h(
    "p",
    {},
    h("b", {}, "Demo. "),
    `Kill ends all processes of a region, and times the failover of ${service}. `,
    "Slow and Errors are faults that health checks miss.",
  );
  panel.append(introduction, h("ul"), errorMessage);
  document.querySelector("main").before(panel);
}

function setLabel(button, label, region) {
  button.textContent = label;
  button.setAttribute("aria-label", `${label}: ${region}`);
}

function updateButtons(card, { name, running, fault }) {
  Object.assign(card, { running, fault });
  setLabel(card.button, running ? "Kill" : "Start again", name);
  for (const [own, button] of card.faultButtons) {
    setLabel(button, own === fault ? "Repair" : FAULTS[own].label, name);
    button.hidden = !running;
  }
  card.element.classList.toggle("demo-broken", !running || Boolean(fault));
}

function render({ service, regions }) {
  if (!panel.isConnected) attachPanel(service);
  for (const region of regions) {
    const card = cards.get(region.name) || addCard(region.name);
    if (card.running !== region.running || card.fault !== region.fault) updateButtons(card, region);
    const status = h(
      "p",
      {},
      region.running ? runningStatus(region, service) : killedStatus(region),
    );
    // The status may have a link, so it is replaced only if it has changed.
    if (!status.isEqualNode(card.status)) card.status.replaceChildren(...status.childNodes);
  }
}

// Renders the response to `request` and schedules the next poll, unless a newer request was sent.
async function update(request) {
  const thisRequest = ++latestRequest;
  clearTimeout(pollTimer);
  let delay_ms = IDLE_INTERVAL_MS;
  try {
    const demo = await request;
    if (thisRequest === latestRequest) render(demo);
    if (demo.regions.some((region) => region.waiting_s !== null)) delay_ms = MEASURING_INTERVAL_MS;
  } finally {
    if (thisRequest === latestRequest) pollTimer = setTimeout(poll, delay_ms);
  }
}

// Errors are ignored here, because the header shows when the node is not responding.
const poll = () => update(get("/demo")).catch(() => {});

async function send(region, action) {
  errorMessage.textContent = "";
  try {
    await update(post(`/demo/${encodeURIComponent(region)}/${action}`));
  } catch (error) {
    errorMessage.textContent = isUnauthorized(error)
      ? "To use the buttons, open the address that the demo has printed: it has the token."
      : `The request failed: ${error.message}.`;
  }
}

poll();
