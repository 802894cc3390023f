// What a user can do to a service. Whatever may stop a task shows its plan first.

import { change, get, remove } from "./api.js";
import { rollBack } from "./deployments.js";
import { confirmed } from "./dialogs.js";
import { el, fill } from "./dom.js";
import { image, plural } from "./format.js";
import { baseOf, doing, field, present } from "./forms.js";
import { textOf, withEdit } from "./labels.js";
import { confirmScaling } from "./scaling.js";
import { changeTable, differences } from "./specdiff.js";
import { isJob, stackLink } from "./stackstate.js";

const countOf = (spec) => spec.Mode.Replicated?.Replicas ?? 0;
const paragraphs = (kind, texts) => texts.filter(Boolean).map((text) => el(kind, null, text));

/** What the users of a service lose while it has no task. */
export function describeEndpoints({ Urls, Ports }) {
  const endpoints = [...Urls, ...Ports.map(([port, , protocol]) => `port ${port}/${protocol}`)];
  return endpoints.length > 0 && `These endpoints stop responding: ${endpoints.join(", ")}.`;
}

function describeCount(row, before, after) {
  const [from, to] = [countOf(before), countOf(after)];
  if (to >= from) return [];
  return to
    ? [`${from - to} of its ${from} tasks will be stopped.`]
    : [`${row.Name} will be down: all its tasks will be stopped.`, describeEndpoints(row)];
}

/** `changed`: is called after each change. */
export function serviceActions(model, id, changed) {
  const path = `services/${id}`;
  const replicas = el("input", { type: "number", min: 0, max: 100000, required: true });
  const picture = el("input", { type: "text", required: true, spellcheck: "false", autocomplete: "off" });
  const labels = el("textarea.file", {
    rows: 6,
    wrap: "off",
    spellcheck: "false",
    placeholder: "name=value, one per line",
  });
  const warnings = el("div");
  let hasPrevious = false;

  /** The version also rises with the service's status, so the specs show whether a dialog still holds. The swarm itself
   * counts `ForceUpdate` up for each scheduled run. */
  function act(ask, send) {
    async function read() {
      const service = await get(path);
      const { ForceUpdate: _, ...task } = service.Spec.TaskTemplate;
      const { Spec, PreviousSpec = Spec } = service;
      const shown = [{ ...Spec, TaskTemplate: task }, !model.services.get(id)?.Scheduled && PreviousSpec];
      return { shown, Spec, PreviousSpec, version: service.Version.Index };
    }
    return confirmed(model.services.get(id)?.Name ?? "the service", { read, ask, act: send });
  }

  /** Asks with the managers' plan, which `shoal plan` shows too. Only further tasks need no question. */
  async function confirm(sure, verb, before, after, { title = `${verb} ${before.Name}`, hasTable = true } = {}) {
    if (!(await confirmScaling(before, countOf(after), sure))) return false;
    if (countOf(after) > countOf(before) && differences(before, after).length === 1 && verb === "Scale") return true;
    const [plan] = await change(
      "swarm/plan",
      {},
      { Changes: [{ Verb: "update", Kind: "services", Ref: id, Body: after }] },
    );
    if (plan.Error) throw new Error(plan.Error);
    const effects = [
      ...describeCount(model.services.get(id), before, after),
      plan.Effect && `${plan.Effect[0].toUpperCase()}${plan.Effect.slice(1)}.`,
    ];
    return sure(
      title,
      [
        paragraphs("p", effects),
        hasTable && changeTable(before, after),
        paragraphs("p.note", [plan.NoNode && `No node could run its tasks: ${plan.NoNode}`, ...(plan.Warnings ?? [])]),
      ],
      verb,
    );
  }

  async function send(spec, query) {
    const { Warnings } = (await change(`${path}/update`, query, spec)) ?? {};
    const row = model.services.get(id);
    const stopped = row?.Stopped && `Saved. ${row.Name} is stopped, and gets the change when it is started.`;
    fill(warnings, paragraphs("p.note", [stopped, ...(Warnings ?? [])]));
  }

  function update(verb, edit, { query = {}, ...dialog } = {}) {
    function edited(spec) {
      const wanted = structuredClone(spec);
      edit(wanted);
      return wanted;
    }
    return act(
      ({ Spec }, sure) => confirm(sure, verb, Spec, edited(Spec), dialog),
      ({ Spec, version }) => send(edited(Spec), { version, ...query }),
    );
  }

  async function replaceTasks() {
    const row = model.services.get(id);
    const [verb, title] = isJob(row) ? ["Run", `Run ${row.Name}`] : ["Replace", `Replace all tasks of ${row.Name}`];
    const forceUpdate = ({ TaskTemplate: task }) => Object.assign(task, { ForceUpdate: (task.ForceUpdate ?? 0) + 1 });
    return refreshed(await update(verb, forceUpdate, { query: { keepNodes: true }, title, hasTable: false }));
  }

  const refreshed = (result) => result !== false && changed();

  /** A deployed service is rolled back with its stack, because alone it could return to data that another has taken
   * over, and its previous spec may differ only by a count or a restart. A canary ends only by its own rollback. */
  async function rollBackService() {
    const { Spec } = await get(path);
    const stack = Spec.Labels?.["com.docker.stack.namespace"];
    const isDeployed = stack && Spec.Labels["com.docker.stack.deployed-by"] && promoting.hidden;
    if (!isDeployed) {
      return act(
        (now, sure) => confirm(sure, "Roll back", now.Spec, now.PreviousSpec),
        (now) => send(now.Spec, { version: now.version, rollback: "previous" }),
      ).then(refreshed);
    }
    const shown = new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
    location.hash = stackLink(stack, "deployments");
    await shown;
    return rollBack(stack);
  }

  function promote() {
    const effect = el("p", null, "All other tasks will be updated to the canary's version.");
    return act(
      ({ Spec, PreviousSpec }, sure) =>
        sure(`Promote ${Spec.Name}`, [effect, changeTable(PreviousSpec, Spec)], "Promote"),
      ({ version }) => change(`${path}/promote`, { version }),
    );
  }

  function confirmRemoval({ Spec }, sure) {
    const row = model.services.get(id);
    const data = (Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
      .filter((mount) => mount.Type === "volume" && mount.Source)
      .map((mount) => mount.Source);
    const lines = paragraphs("p", [
      `This stops ${plural(model.standing(row).counts.running, "running task")}, and removes the service.`,
      describeEndpoints(row),
      data.length > 0 && `These volumes stay, but get no further backups from it: ${data.join(", ")}.`,
      "Files that its containers have written outside named volumes and directories are lost.",
    ]);
    return sure(`Remove ${Spec.Name}`, lines, "Remove");
  }

  const removeService = () =>
    act(confirmRemoval, async () => {
      await remove(path);
      location.hash = "#/";
    });

  const enable = () => {
    back.disabled = !hasPrevious;
  };
  const back = el(
    "button",
    { type: "button", disabled: true, click: () => doing(back, rollBackService).then(enable) },
    "Roll back…",
  );
  const promoting = el(
    "button.primary",
    { type: "button", hidden: true, click: () => doing(promoting, promote) },
    "Promote…",
  );
  const removal = el("button", { type: "button", click: () => doing(removal, removeService) }, "Remove…");
  const replacing = el("button", { type: "button", click: () => doing(replacing, replaceTasks) });

  function scale() {
    const count = Number(replicas.value);
    return update("Scale", (wanted) => Object.assign(wanted.Mode.Replicated, { Replicas: count }));
  }

  function setImage() {
    const name = picture.value.trim();
    return update("Update", (wanted) => Object.assign(wanted.TaskTemplate.ContainerSpec, { Image: name }));
  }

  function saveLabels() {
    const [before, after] = [baseOf(labels), labels.value];
    return update("Update", (wanted) => Object.assign(wanted, { Labels: withEdit(wanted.Labels, before, after) }));
  }

  const scaling = field("Tasks", replicas, "Scale", scale, changed);
  const updating = field("Image", picture, "Update…", setImage, changed);

  return {
    element: el("div", null, el("div.actions", null, scaling, updating, promoting, replacing, back, removal), warnings),
    labels: field("Labels of the service", labels, "Save labels…", saveLabels, changed),
    /** With the service's inspection. */
    show({ Spec, PreviousSpec }) {
      present(replicas, Spec.Mode.Replicated?.Replicas ?? "");
      present(picture, image(Spec.TaskTemplate.ContainerSpec.Image));
      present(labels, textOf(Spec.Labels));
      scaling.hidden = !Spec.Mode.Replicated;
      hasPrevious = Boolean(PreviousSpec);
      enable();
    },
    /** With its row of the feed. */
    update(row) {
      fill(replacing, row.Scheduled ? "Run now…" : isJob(row) ? "Run again…" : "Replace all tasks…");
      removal.ariaLabel = `Remove ${row.Name}…`;
      promoting.hidden = !row.CanaryTasks;
    },
  };
}
