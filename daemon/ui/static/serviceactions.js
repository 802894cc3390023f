// What a user can do to a service. Whatever may stop a task shows its plan first.

import { change, get, remove } from "./api.js";
import { rollBack } from "./deployments.js";
import { sure } from "./dialogs.js";
import { el, fill } from "./dom.js";
import { image, plural } from "./format.js";
import { doing, field, labelsOf, present } from "./forms.js";
import { confirmScaling } from "./scaling.js";
import { changeTable, differences } from "./specdiff.js";
import { isJob, stackLink } from "./stackstate.js";

/** The labels that survive being written as lines. The editor leaves the others as they are. */
const editable = (labels) =>
  Object.entries(labels ?? {}).filter(([name, value]) => !/[\r\n=]|^\s|\s$|^$/.test(name) && !/[\r\n]|\s$/.test(value));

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

  /** Asks with the managers' plan, which `shoal plan` shows too. Only further tasks need no question. */
  async function confirm(verb, before, after) {
    if (!(await confirmScaling(before, countOf(after)))) return false;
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
      `${verb} ${before.Name}`,
      [
        paragraphs("p", effects),
        changeTable(before, after),
        paragraphs("p.note", [plan.NoNode && `No node could run its tasks: ${plan.NoNode}`, ...(plan.Warnings ?? [])]),
      ],
      verb,
    );
  }

  /** The version also rises with the service's status, so the spec shows whether the plan still holds. */
  async function send(before, after, query = {}) {
    const now = await get(path);
    if (differences(before, now.Spec).length)
      throw new Error(`Nothing was changed: ${before.Name} has changed since its plan was made. Try again.`);
    const { Warnings } = (await change(`${path}/update`, { version: now.Version.Index, ...query }, after)) ?? {};
    fill(warnings, paragraphs("p.note", Warnings ?? []));
    await changed();
    return true;
  }

  function forceUpdate(wanted) {
    wanted.TaskTemplate.ForceUpdate = (wanted.TaskTemplate.ForceUpdate ?? 0) + 1;
  }

  async function update(verb, edit, query = {}) {
    const { Spec } = await get(path);
    const wanted = structuredClone(Spec);
    edit(wanted);
    return (await confirm(verb, Spec, wanted)) && send(Spec, wanted, query);
  }

  /** A deployed service is rolled back with its stack, because alone it could return to data that another has taken
   * over, and its previous spec may differ only by a count or a restart. A canary ends only by its own rollback. */
  async function rollBackService() {
    const { Spec, PreviousSpec = Spec } = await get(path);
    const stack = Spec.Labels?.["com.docker.stack.namespace"];
    const isDeployed = stack && Spec.Labels["com.docker.stack.deployed-by"] && promoting.hidden;
    if (!isDeployed) {
      return (await confirm("Roll back", Spec, PreviousSpec)) && send(Spec, Spec, { rollback: "previous" });
    }
    const shown = new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
    location.hash = stackLink(stack, "deployments");
    await shown;
    return rollBack(stack);
  }

  async function promote() {
    const { Spec, PreviousSpec = Spec } = await get(path);
    const lines = [
      el("p", null, "All other tasks will be updated to the canary's version."),
      changeTable(PreviousSpec, Spec),
    ];
    return (await sure(`Promote ${Spec.Name}`, lines, "Promote")) && change(`${path}/promote`);
  }

  async function removeService() {
    const [{ Spec }, row] = [await get(path), model.services.get(id)];
    const data = (Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
      .filter((mount) => mount.Type === "volume" && mount.Source)
      .map((mount) => mount.Source);
    const lines = paragraphs("p", [
      `This stops ${plural(model.standing(row).counts.running, "running task")}, and removes the service.`,
      describeEndpoints(row),
      data.length > 0 && `These volumes stay, but get no further backups from it: ${data.join(", ")}.`,
      "Files that its containers have written outside named volumes and directories are lost.",
    ]);
    if (!(await sure(`Remove ${Spec.Name}`, lines, "Remove"))) return false;
    await remove(path);
    location.hash = "#/";
    return true;
  }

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
  let restartVerb = "";
  const anew = el("button", {
    type: "button",
    click: () => doing(anew, () => update(restartVerb, forceUpdate, { keepNodes: true })),
  });
  const scaling = field("Tasks", replicas, "Scale", () =>
    update("Scale", (wanted) => {
      wanted.Mode.Replicated.Replicas = Number(replicas.value);
    }),
  );
  const updating = field("Image", picture, "Update…", () =>
    update("Update", (wanted) => {
      wanted.TaskTemplate.ContainerSpec.Image = picture.value.trim();
    }),
  );

  return {
    element: el("div", null, el("div.actions", null, scaling, updating, promoting, anew, back, removal), warnings),
    labels: field("Labels of the service", labels, "Save labels…", () =>
      update("Update", (wanted) => {
        const shown = new Set(editable(wanted.Labels).map(([name]) => name));
        wanted.Labels = {
          ...Object.fromEntries(Object.entries(wanted.Labels ?? {}).filter(([name]) => !shown.has(name))),
          ...labelsOf(labels.value),
        };
      }),
    ),
    /** With the service's inspection. */
    show({ Spec, PreviousSpec }) {
      present(replicas, Spec.Mode.Replicated?.Replicas ?? "");
      present(picture, image(Spec.TaskTemplate.ContainerSpec.Image));
      present(
        labels,
        editable(Spec.Labels)
          .map(([name, value]) => `${name}=${value}`)
          .join("\n"),
      );
      scaling.hidden = !Spec.Mode.Replicated;
      hasPrevious = Boolean(PreviousSpec);
      enable();
    },
    /** With its row of the feed. */
    update(row) {
      restartVerb = isJob(row) ? "Run" : "Restart";
      fill(anew, row.Scheduled ? "Run now…" : isJob(row) ? "Run again…" : "Replace all tasks…");
      removal.ariaLabel = `Remove ${row.Name}…`;
      promoting.hidden = !row.CanaryTasks;
    },
  };
}
