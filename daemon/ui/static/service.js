// One service: its tasks, its output, what is published, what changed, and what can be done.

import { change, get } from "./api.js";
import { bytes, duration, el, facts, fill, image, meter, moment, section, table } from "./dom.js";
import { doing, field, present, removing, spot } from "./forms.js";
import { logs } from "./logs.js";
import { mark } from "./marks.js";
import { KINDS, updateOf } from "./model.js";

const HTTP_POLL_MS = 5000;

export function service({ model, readOnly }, id) {
  const [head, tasks, about, changes, spec] = [el("div"), el("div"), el("div"), el("div"), el("pre.spec", { tabindex: 0 })];
  const replicas = el("input", { type: "number", min: 0, max: 100000, required: true });
  const picture = el("input", { type: "text", required: true, spellcheck: "false", autocomplete: "off" });
  const back = el("button", { type: "button", disabled: true, click: () => doing(back, rollBack) }, "Roll back");
  const http = el("div");
  let known = null;
  let httpTimer = 0;
  let asked = 0;

  async function load() {
    const turn = ++asked;
    const found = await get(`services/${id}`);
    const places = await networks(found);
    if (turn !== asked) return;
    const first = !known;
    known = found;
    const template = found.Spec.TaskTemplate;
    present(replicas, found.Spec.Mode.Replicated?.Replicas ?? "");
    present(picture, image(template.ContainerSpec.Image));
    scaling.hidden = !found.Spec.Mode.Replicated;
    back.disabled = !found.PreviousSpec;
    const ports = (found.Endpoint?.Ports ?? []).map((port) =>
      `${port.PublishedPort ?? "?"} → ${port.TargetPort}/${port.Protocol}${port.PublishMode === "host" ? " (on its node)" : ""}`);
    fill(about, facts([
      ["Image", image(template.ContainerSpec.Image)],
      ["Command", [...(template.ContainerSpec.Command ?? []), ...(template.ContainerSpec.Args ?? [])].join(" ")],
      ["Ports", ports.join(", ") || "none"],
      ["Networks", places.join(", ") || "none"],
      ["Placement", (template.Placement?.Constraints ?? []).join(", ")],
      ["Labels", Object.entries(found.Spec.Labels ?? {}).map(([name, value]) => `${name}=${value}`).join(", ")],
      ["Scaled", found.LastScaling && scaled(found.LastScaling)],
      ["Next run", found.NextRun && new Date(found.NextRun).toLocaleString("en-GB")],
      ["Created", moment(Date.parse(found.CreatedAt) / 1000)],
    ]));
    const rows = found.PreviousSpec ? differences(found.PreviousSpec, found.Spec) : [];
    fill(changes, table("What the last update changed", ["Setting", "Before", "Now"], rows,
      { empty: "The service was never updated, or its last update changed nothing." }));
    spec.textContent = JSON.stringify(found.Spec, null, 2);
    if (first) element.append(section("Log", output.element));
    await loadHttp();
  }

  /** Counters and certificates change without an event of the service, so they are polled. */
  async function loadHttp() {
    const routed = "shoal.http.host" in (known.Spec.Labels ?? {});
    const route = routed && (await get("swarm/status", { service: id }))[0].Http;
    fill(http, route && httpSection(route));
    clearTimeout(httpTimer);
    if (routed) httpTimer = setTimeout(() => element.isConnected && spot(http, loadHttp), HTTP_POLL_MS);
  }

  async function networks(found) {
    const places = found.Endpoint?.VirtualIPs ?? [];
    const names = places.length ? new Map((await get("networks")).map((network) => [network.Id, network.Name])) : new Map();
    return places.map((place) => `${names.get(place.NetworkID) ?? place.NetworkID.slice(0, 12)} (${place.Addr ?? "no address"})`);
  }

  async function update(edit, query = {}) {
    const now = await get(`services/${id}`);
    edit(now.Spec);
    await change(`services/${id}/update`, { version: now.Version.Index, ...query }, now.Spec);
    await load();
  }
  const anew = el("button", { type: "button", click: () => doing(anew, () => update((wanted) => {
    wanted.TaskTemplate.ForceUpdate = (wanted.TaskTemplate.ForceUpdate ?? 0) + 1;
  })) }, "Replace all tasks");
  const rollBack = () => update(() => {}, { rollback: "previous" });
  const scaling = field("Tasks", replicas, "Scale", () =>
    update((wanted) => { wanted.Mode.Replicated.Replicas = Number(replicas.value); }));
  const updating = field("Image", picture, "Update", () =>
    update((wanted) => { wanted.TaskTemplate.ContainerSpec.Image = picture.value.trim(); }));

  const output = logs(`services/${id}/logs`, { whose: (details) => {
    const told = new URLSearchParams(details.replaceAll(",", "&"));
    const task = model.tasks.get(told.get("com.docker.swarm.task.id"));
    return task ? model.taskName(task) : model.nodes.get(told.get("com.docker.swarm.node.id"))?.Name ?? "";
  } });

  const element = el("div.detail", null, head,
    !readOnly && el("div.actions", null, scaling, updating, anew, back,
      removing("the service", `services/${id}`, async () => { location.hash = "#/"; }, { words: "Its tasks will be stopped. Volumes are kept." })),
    section("Tasks", tasks), http, section("About", about), section("Last update", changes),
    el("details", null, el("summary", null, "Specification"), spec));

  return {
    element,
    title: "Service",
    close: output.close,
    update(touched) {
      const row = model.services.get(id);
      if (!row) {
        if (model.whole) fill(head, el("h1", null, "This service was removed"));
        return;
      }
      if (touched.all || touched.services.has(id)) draw(row);
      if (touched.all || touched.objects.has(id)) spot(head, load);
    },
  };

  function draw(row) {
    const { counts, wanted, short, reason } = model.standing(row);
    const [update, trouble] = [updateOf(row), model.troubleOf(row)];
    fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Service"), el("h1", null, row.Name),
      el(`p.verdict${trouble ? ".bad" : short ? ".busy" : ".good"}`, { role: "status" },
        el("b", null, `${counts.running} of ${wanted} tasks running`), trouble && el("span", null, trouble.What)),
      trouble ? [trouble.Why && el("p.why", null, trouble.Why), trouble.Cure && el("p.cure", null, trouble.Cure)]
        : short > 0 && reason && !update && el("p.why", null, reason),
      update && el(`div.progress${update.paused ? ".bad" : ""}`, { role: "status" },
        el("b", null, update.words), update.of > 0 && meter(update.done / update.of), 
        (update.paused || row.UpdateMessage.startsWith("canary")) && el("span.why", null, row.UpdateMessage)));
    fill(tasks, taskTable(model, model.tasksOf(model.ofService, id)));
  }
}

/** The routes of a service, its requests and its certificates. */
function httpSection(route) {
  const date = (text) => (text ? new Date(text).toLocaleString("en-GB") : "–");
  return section("HTTP", facts([
    ...[route, ...(route.NamedRoutes ?? [])].map((each) => [each.Name ? `Route ${each.Name}` : "Routes",
      `${each.Urls.join(", ")} → port ${each.Port}${each.Options?.length ? ` (${each.Options.join(", ")})` : ""}`]),
    ["TLS", route.TLS],
    ["Requests", `${route.Requests}, of which ${route.Errors} with status 5xx`],
    ...(route.Unavailable ? [["Unavailable", route.Unavailable]] : []),
  ]), route.Certificates.length > 0 && table("Certificates", ["Host", "State", "Expires", "Next order", "Error"],
    route.Certificates.map((each) =>
      [each.Host, each.State, date(each.NotAfter), date(each.RetryAt || each.RenewsAt), each.Error])));
}

/** The last change of the number of tasks by their use. */
function scaled({ At, Before, After, Reason }) {
  return `from ${Before} to ${After} tasks at ${new Date(At).toLocaleString("en-GB")}: ${Reason}`;
}

/** Tasks with their node and state. */
export function taskTable(model, tasks, { node = true } = {}) {
  const sorted = tasks.sort((one, other) => model.taskName(one).localeCompare(model.taskName(other), "en", { numeric: true }));
  return table("Tasks", ["Task", "State", ...(node ? ["Node"] : []), "Since", "Reason"], sorted.slice(0, 500).map((task) => [
    el("a", { href: `#/task/${task.id}` }, model.taskName(task)),
    el("span.state", { title: KINDS[model.kind(task)] }, mark(model.kind(task)), model.stateOf(task)),
    ...(node ? [task.node ? el("a", { href: `#/node/${task.node}` }, model.nodes.get(task.node)?.Name ?? task.node) : "none yet"] : []),
    el("time", { title: new Date(task.since * 1000).toLocaleString("en-GB") }, moment(task.since)),
    task.reason,
  ]));
}

/** Settings that are not the same in two specs. */
export function differences(before, now) {
  const [old, fresh] = [new Map(leaves(before)), new Map(leaves(now))];
  return [...new Set([...old.keys(), ...fresh.keys()])].filter((path) => old.get(path) !== fresh.get(path))
    .map((path) => [path, inWords(path, old.get(path)), inWords(path, fresh.get(path))]);
}

/** A setting's value with its unit. */
function inWords(path, value) {
  if (value === undefined) return "–";
  if (/(Delay|Monitor|Window|Interval|Timeout|StartPeriod|StopGracePeriod)$/.test(path) && Number(value)) return duration(Number(value));
  if (/Bytes$/.test(path)) return bytes(Number(value));
  return /NanoCPUs$/.test(path) ? `${Number(value) / 1e9} CPUs` : value;
}

function* leaves(value, path = "") {
  if (value === null || typeof value !== "object") yield [path, image(String(value))];
  else for (const [name, each] of Object.entries(value)) yield* leaves(each, path ? `${path}.${name}` : name);
}
