// The form that starts, changes or ends the maintenance of a service. The node words the preview and
// the command, as it does for `gslb maintenance`.
import { h, icon } from "/page/draw.js";
import { ApiError, get, post, refreshCluster, serviceNamed, state } from "/page/api.js";
import { activeOverrides, dropdown, notFound, section } from "/page/components.js";
import { effectList } from "/page/overrides.js";

const DURATIONS = [
  ["15m", "15 minutes"],
  ["30m", "30 minutes"],
  ["2h", "2 hours"],
  ["8h", "8 hours"],
];

async function fetchPreview(body) {
  try {
    return await post("/maintenance", body, { dry_run: "yes" });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const effects = [{ level: "refusal", text: `${error.message}.` }];
    return { summary: "This isn't possible now.", effects, command: "" };
  }
}

// A preview of the request that `body` returns, and a button that sends it.
function change(title, body, onDone) {
  const previewBox = h("div.effect");
  const result = h("div.progress", { role: "status" });
  const command = h("code");
  const button = h("button.button.primary", { type: "button", disabled: true }, title);
  let newest = 0;

  const renew = async () => {
    const number = ++newest;
    // The header shows if the node isn't responding.
    const preview = await fetchPreview(body()).catch(() => null);
    if (!preview || number !== newest) return;
    const content = h("div", {}, h("p.result", {}, preview.summary), effectList(preview.effects));
    if (content.textContent !== previewBox.textContent) previewBox.replaceChildren(content);
    if (command.textContent !== preview.command) command.textContent = preview.command;
    button.disabled = !preview.command || !state.user.may_operate;
  };
  button.addEventListener("click", async () => {
    button.disabled = true;
    try {
      await post("/maintenance", body());
    } catch (error) {
      return result.replaceChildren(h("p", {}, icon("down"), ` ${error.message}.`));
    }
    await refreshCluster();
    return onDone();
  });
  previewBox.addEventListener("clusterupdate", renew);
  const actions = h("p.actions", {}, button, command);
  return { renew, element: section("preview", title, null, previewBox, actions, result) };
}

function formControls(name, form, onEdit) {
  const edit = (key, value) => {
    form[key] = value;
    onEdit();
  };
  const field = (label, key, placeholder) =>
    h("input", {
      "aria-label": label,
      value: form[key],
      placeholder,
      oninput: (event) => edit(key, event.target.value),
    });
  return h(
    "p.sentence.big",
    {},
    `Show the 503 page of ${name} for `,
    dropdown("Duration", DURATIONS, form.for, (duration) => edit("for", duration)),
    " except to ",
    field("Excepted networks", "except", "networks"),
    " because ",
    field("Reason", "reason", "reason"),
  );
}

// Fills `container` with the forms that fit the present state of the service.
async function showForms(container, name) {
  const running = (await get("/maintenance")).services[name];
  const form = {
    for: "30m",
    except: running?.excepted.join(" ") ?? "",
    reason: running?.reason ?? "",
  };
  const networks = () => form.except.split(/[\s,]+/).filter(Boolean);
  const again = () => showForms(container, name);
  const start = change(
    running ? "Change maintenance" : "Start maintenance",
    () => ({ ...form, services: [name], except: networks() }),
    again,
  );
  const end =
    running && change("End maintenance", () => ({ services: [name], action: "end" }), again);
  await Promise.all([start.renew(), end?.renew()]);
  container.replaceChildren(
    formControls(name, form, start.renew),
    h(
      "div.columns.even",
      {},
      h("div.main-column", {}, end?.element, start.element),
      h("div.main-column.live", {}, activeOverrides()),
    ),
  );
}

// #maintenance/SERVICE
async function render(encodedName = "") {
  const name = decodeURIComponent(encodedName) || state.services[0]?.name || "";
  if (!serviceNamed(name)) {
    const names = state.services.map((service) => service.name);
    return notFound("service", name, names, (other) => `#maintenance/${other}`);
  }
  const container = h("div");
  await showForms(container, name);
  return [
    h("header.title", {}, h("h1", {}, "Maintenance")),
    container,
    !state.user.may_operate &&
      h("p.muted", {}, "Sign in to change it, or run the command on the node's host."),
  ];
}

// The form stays as the user has filled it in.
function onClusterUpdate() {
  for (const preview of document.querySelectorAll(".view-maintenance .effect")) {
    preview.dispatchEvent(new Event("clusterupdate"));
  }
  const list = document.querySelector(".view-maintenance .live");
  const current = activeOverrides();
  if (list && !current.isEqualNode(list.firstChild)) list.replaceChildren(current);
}

export const maintenanceView = { render, onClusterUpdate };
