// The form that sets an override. It previews the effect first, then shows the progress and a
// button to undo it. The node words the preview and the command, as it does for `gslb drain`.
import { bar, clientShare, count, h, icon } from "/page/draw.js";
import { ApiError, clientFlows, post, refreshCluster, regions, state } from "/page/api.js";
import {
  activeOverrides,
  dropdown,
  navigate,
  notFound,
  overrideUrl,
  section,
  table,
} from "/page/components.js";
import { map } from "/page/map.js";
import { update } from "/page/update.js";

const ACTIONS = {
  drain: "Drain",
  down: "Force down",
  up: "Force up",
  weight: "Set the weight of",
  auto: "End the override of",
  "weight:auto": "Reset the weight of",
};
const DURATIONS = [
  ["30m", "30 minutes"],
  ["2h", "2 hours"],
  ["8h", "8 hours"],
  ["", "an unlimited time"],
];
// By the level of an effect.
const ICONS = {
  refusal: "down",
  danger: "page",
  warning: "ticket",
  unknown: "unknown",
  note: "override",
  ok: "ok",
};
// Requests can begin to fail without any change of the steering, so a preview is also renewed with
// time. A node of a large cluster needs a second for it, and is then asked less often.
const RENEW_MS = 1500;
const RENEW_FACTOR = 5;

const isRemoval = (form) => form.action.endsWith("auto");

// The body for POST /overrides, where the action "weight" without a percentage removes a weight.
function requestBody(form) {
  const body = { target: form.target, action: form.action.split(":")[0] };
  if (isRemoval(form)) return body;
  if (form.action === "weight") body.percent = Number(form.percent);
  return { ...body, reason: form.reason, for: form.duration || null };
}

// The preview
// `preview` is the response of a dry run.
const gain = (region) => region.share_after - region.share;

export const effectList = (effects) =>
  h(
    "ul.effects",
    {},
    effects.map(({ level, text }) => h("li", {}, icon(ICONS[level]), h("span", {}, text))),
  );

const loadBar = ({ load, load_after }) =>
  load_after !== null && bar(load_after, { previous: load, warn: load_after > 0.8 });

const LOAD_COLUMNS = [
  ["Region", (region) => region.name],
  ["Clients now", (region) => clientShare(region.share, region.isEstimate), "number"],
  ["After", (region) => h("b", {}, clientShare(region.share_after, region.isEstimate)), "number"],
  ["Load now", (region) => clientShare(region.load, region.isEstimate), "number.desktop-only"],
  ["~Change", loadBar, "number.desktop-only"],
  [
    "Load after",
    (region) => h("b", {}, clientShare(region.load_after, region.isEstimate)),
    "number",
  ],
];

function previewContent(preview) {
  const affected = preview.regions
    .filter((region) => Math.abs(gain(region)) > 0.002)
    .toSorted((a, b) => gain(b) - gain(a))
    .map((region) => ({ ...region, isEstimate: !preview.measured }));
  return [
    h("p.result", {}, preview.summary),
    affected.length > 0 && table("Clients and load before and after", LOAD_COLUMNS, affected),
    effectList(preview.effects),
    preview.basis !== "" && h("p.sentence.muted", {}, preview.basis),
  ];
}

function previewMap(preview) {
  const isFailing = (name) => Object.hasOwn(preview.risks.failing, name);
  const labelPriority = (name) => {
    if (name === preview.target || isFailing(name)) return 20;
    return preview.regions.some((region) => region.name === name && gain(region) > 0) ? 10 : 0;
  };
  const markers = regions().map((region) => ({
    ...region,
    problem: isFailing(region.name) ? { level: "page" } : null,
    note: isFailing(region.name) ? "fails requests" : "",
    labelPriority: labelPriority(region.name),
  }));
  const flows = clientFlows(preview.locations);
  return section("preview-map", "Affected clients", null, map(flows, markers, { zoom: true }));
}

// The progress
const errorMessage = (error) => h("p", {}, icon("down"), ` ${error.message}.`);

// Shows in `container` how many requests the target still gets, and a button to undo the override.
// `change` is the response to the request that has set it. Calls `onEnded` when it is gone.
function showProgress({ target, action }, change, container, onEnded) {
  const regionName = target.split("@").at(-1);
  const currentRate = () => regions().find(({ name }) => name === regionName)?.requests_per_s;
  const initialRate = currentRate();
  const startedAt = performance.now();
  const status = h("p");

  const isListed = () =>
    state.cluster.overrides.some(
      (override) => override.target === target && override.action.startsWith(action),
    );
  let wasListed = false;
  const end = (text) => {
    container.replaceChildren(h("p", {}, h("b", {}, text)));
    onEnded();
  };

  const updateStatus = () => {
    if (!status.isConnected) return clearInterval(timer);
    // It may expire, or somebody else may end it.
    wasListed ||= isListed();
    if (wasListed && !isListed() && !undoButton.disabled) {
      return end("The override is no longer active.");
    }
    const rate = currentRate();
    const after = ` after ${Math.round((performance.now() - startedAt) / 1000)} s `;
    if (initialRate && rate !== null && action !== "up") {
      const text = `${regionName} still gets ${count(rate)} of ${count(initialRate)} requests/s`;
      status.replaceChildren(h("b", {}, text), after, bar(rate / initialRate));
    } else {
      status.replaceChildren(h("b", {}, "The override is active"), after);
    }
  };
  const timer = setInterval(updateStatus, 1000);

  const undo = async () => {
    undoButton.disabled = true;
    try {
      await post("/overrides", { target, action: "auto", undo: change.change_id });
    } catch (error) {
      undoButton.disabled = false;
      container.replaceChildren(errorMessage(error), undoButton);
      return;
    }
    await refreshCluster();
    end("Undone.");
  };
  const undoButton = h("button.button", { type: "button", onclick: undo }, "Undo");

  container.replaceChildren(status, undoButton);
  updateStatus();
}

// The form
// Another action or target is another URL, whose form takes the other values from this one.
let carriedOver = null;

// The controls that edit `form`. They call `onEdit` after each change.
function formControls(form, onEdit) {
  const edit = (key, value) => {
    form[key] = value;
    onEdit();
  };
  const field = (label, key, attributes) =>
    h("input", {
      "aria-label": label,
      value: form[key],
      ...attributes,
      oninput: (event) => edit(key, event.target.value),
    });
  // The user may choose both before the next form has loaded.
  const chosen = { action: form.action, target: form.target };
  const open = (choice) => {
    Object.assign(chosen, choice);
    carriedOver = form;
    navigate(overrideUrl(chosen.action, chosen.target));
  };
  const targets = new Set([
    ...state.cluster.regions.map((region) => region.name),
    form.target,
    ...state.cluster.overrides.map((override) => override.target),
  ]);
  const weight = { type: "number", min: 0, max: 1000, step: "any", required: true, class: "short" };
  return h(
    "p.sentence.big",
    {},
    dropdown("Action", Object.entries(ACTIONS), form.action, (action) => open({ action })),
    " ",
    dropdown("Target", [...targets], form.target, (target) => open({ target })),
    form.action === "weight" && [" to ", field("Weight in percent", "percent", weight), " %"],
    !isRemoval(form) && [
      " for ",
      dropdown("Duration", DURATIONS, form.duration, (duration) => edit("duration", duration)),
      " because ",
      field("Reason", "reason", { placeholder: "reason", maxlength: 300 }),
    ],
  );
}

// Returns the preview of `form`. If it is invalid, the result has only the words that say why.
async function fetchPreview(form) {
  const invalid = (summary, ...effects) => ({ summary, effects, basis: "", regions: [] });
  if (form.action === "weight" && form.percent === "") return invalid("Enter a weight.");
  try {
    return await post("/overrides", requestBody(form), { dry_run: "yes" });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return invalid("This change isn't possible.", { level: "refusal", text: `${error.message}.` });
  }
}

// What makes a preview outdated at once.
const previewInputs = (form) =>
  JSON.stringify([form, state.cluster.steering_version, state.cluster.overrides.length]);

// #overrides/ACTION/TARGET, where the slashes of the target needn't be encoded.
async function render(encodedAction = "", ...targetSegments) {
  const action = decodeURIComponent(encodedAction) || "drain";
  const target =
    decodeURIComponent(targetSegments.join("/")) || state.cluster.regions[0]?.name || "";
  const previous = carriedOver;
  carriedOver = null;
  if (!Object.hasOwn(ACTIONS, action)) {
    return notFound("action", action, Object.keys(ACTIONS), (one) => overrideUrl(one, target));
  }
  const form = { duration: "2h", reason: "", percent: "50", ...previous, action, target };
  const mayOperate = state.user.may_operate;
  const previewBox = h("div.effect");
  const mapBox = h("div");
  const progress = h("div.progress", { role: "status" });
  const warnings = h("div", { role: "status" });
  const command = h("code");
  const button = h("button.button.primary", { form: "override" });
  button.textContent = `${ACTIONS[form.action]} ${form.target}`;

  // Once the form is submitted, its preview stays as the record of the effect. A later one would
  // compare the override with itself, and find no risk.
  let isSubmitted = false;
  let submissions = 0;
  let shown = { inputs: "", expiresAt: 0 };

  const updatePreview = async () => {
    const [inputs, submissionsBefore] = [previewInputs(form), submissions];
    const startedAt = performance.now();
    const preview = await fetchPreview(form);
    if (submissions !== submissionsBefore) return;
    const keep_ms = Math.max(RENEW_MS, RENEW_FACTOR * (performance.now() - startedAt));
    const drawn = JSON.stringify([preview.locations, preview.risks]);
    // Only a change that the node would accept has a command.
    button.disabled = !preview.command || !mayOperate;
    if (command.textContent !== preview.command) command.textContent = preview.command ?? "";
    const content = h("div", {}, previewContent(preview));
    if (content.textContent !== previewBox.textContent) update(previewBox, [...content.children]);
    mapBox.hidden = !preview.moved_share;
    if (drawn !== shown.drawn) update(mapBox, !mapBox.hidden && previewMap(preview));
    const risks = JSON.stringify(preview.risks);
    shown = { inputs, drawn, risks, expiresAt: performance.now() + keep_ms };
  };

  // One request at a time, so that an older response never replaces a newer one.
  let isFollowing = false;
  const follow = async () => {
    if (isFollowing) return;
    isFollowing = true;
    const isOutdated = () =>
      shown.inputs !== previewInputs(form) || performance.now() > shown.expiresAt;
    try {
      while (!isSubmitted && previewBox.isConnected && isOutdated()) await updatePreview();
    } catch {
      // The header shows that the node isn't responding.
    }
    isFollowing = false;
  };

  // The node checks the change again, so Enter needn't wait for the preview of the last key.
  const reopen = () => {
    isSubmitted = false;
    button.disabled = !mayOperate;
    shown.inputs = "";
    follow();
  };

  const submit = async (event) => {
    event.preventDefault();
    // While the next form loads, this one's menus may already show another action or target.
    if (button.disabled || button.closest("[aria-busy]")) return;
    isSubmitted = button.disabled = true;
    submissions += 1;
    progress.replaceChildren(h("p", {}, `Waiting for ${state.cluster.node} to confirm…`));
    let change;
    try {
      change = await post("/overrides", requestBody(form));
    } catch (error) {
      progress.replaceChildren(errorMessage(error));
      return reopen();
    }
    await refreshCluster();
    // Add the risks that have appeared since the preview.
    const isNew = JSON.stringify(change.risks) !== shown.risks;
    warnings.replaceChildren(isNew && change.effects.length ? effectList(change.effects) : "");
    if (isRemoval(form)) {
      progress.replaceChildren(h("p", {}, h("b", {}, "The override has ended.")));
      return;
    }
    showProgress(form, change, progress, () => {
      warnings.replaceChildren();
      reopen();
    });
  };

  await updatePreview();
  // The user may have gone on typing in the previous form.
  Object.assign(form, previous, { action, target });
  setTimeout(follow);
  previewBox.addEventListener("clusterupdate", follow);
  const previewSection = section(
    "preview",
    "Preview",
    null,
    previewBox,
    h("p.actions", {}, button, command),
    !mayOperate &&
      h("p.muted", {}, "Sign in to set overrides, or run this command on the node's host."),
    progress,
    warnings,
  );
  const mapColumn = h("div.main-column", {}, mapBox, h("div.live", {}, activeOverrides()));
  return [
    h("header.title", {}, h("h1", {}, "Overrides")),
    h("form", { id: "override", onsubmit: submit }, formControls(form, reopen)),
    h("div.columns.even", {}, previewSection, mapColumn),
  ];
}

// The form stays as the user has filled it in. Its preview and the list of overrides follow the cluster.
function onClusterUpdate() {
  document.querySelector(".view-overrides .effect")?.dispatchEvent(new Event("clusterupdate"));
  const list = document.querySelector(".view-overrides .live");
  const current = activeOverrides();
  if (list && !current.isEqualNode(list.firstChild)) update(list, current);
}

export const overridesView = { title: "Overrides", render, onClusterUpdate };
