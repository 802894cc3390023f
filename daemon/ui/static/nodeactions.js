// What a user can do to a node. Whatever takes tasks off it asks first.

import { change, drainPlan, get } from "./api.js";
import { affected, sure } from "./dialogs.js";
import { el } from "./dom.js";
import { field, labelsOf, present } from "./forms.js";

const CHOICES = {
  active: "takes tasks",
  pause: "keeps its tasks, takes no new ones",
  drain: "stops its tasks, takes no new ones",
};

async function confirmDrain({ ID, Description }) {
  const lines = await drainPlan(ID);
  return sure(
    `Drain ${Description.Hostname}`,
    lines.length ? affected("Services", lines) : el("p", null, "No task runs on this node."),
    "Drain",
  );
}

/** A task is stopped when its node no longer meets its constraints. */
async function confirmLabels({ ID, Description, Spec }, wanted) {
  const before = Spec.Labels ?? {};
  const keys = Object.keys({ ...before, ...wanted })
    .filter((name) => before[name] !== wanted[name])
    .map((name) => `node.labels.${name}`.toLowerCase());
  const tasks = await get("tasks", { filters: JSON.stringify({ node: [ID], "desired-state": ["running"] }) });
  const lines = (await get("services"))
    .filter((service) => tasks.some((task) => task.ServiceID === service.ID))
    .flatMap((service) =>
      (service.Spec.TaskTemplate.Placement?.Constraints ?? [])
        .filter((text) => keys.includes(text.split(/[=!]=/)[0].trim().toLowerCase()))
        .map((text) => `${service.Spec.Name}: ${text}`),
    );
  return (
    !lines.length ||
    sure(
      `Change the labels of ${Description.Hostname}`,
      [
        el(
          "p",
          null,
          "These services run here, and their tasks are stopped if the node no longer meets the constraint:",
        ),
        affected("Services", lines),
      ],
      "Save",
    )
  );
}

/** `changed`: is called after each change. */
export function nodeActions(id, changed) {
  const choice = el(
    "select",
    null,
    Object.entries(CHOICES).map(([value, words]) => el("option", { value }, `${value}: ${words}`)),
  );
  const labels = el("textarea", { rows: 3, spellcheck: "false", placeholder: "name=value, one per line" });

  async function update(fields) {
    const node = await get(`nodes/${id}`);
    if (fields.Availability === "drain" && node.Spec.Availability !== "drain" && !(await confirmDrain(node)))
      return false;
    if (fields.Labels && !(await confirmLabels(node, fields.Labels))) return false;
    const now = await get(`nodes/${id}`); // its version may have risen during the question
    await change(`nodes/${id}/update`, { version: now.Version.Index }, { ...now.Spec, ...fields });
    await changed();
    return true;
  }

  return {
    element: el(
      "div.actions",
      null,
      field("Availability", choice, "Set", () => update({ Availability: choice.value })),
      field("Labels", labels, "Save", () => update({ Labels: labelsOf(labels.value) })),
    ),
    show({ Spec }) {
      present(choice, Spec.Availability);
      present(
        labels,
        Object.entries(Spec.Labels ?? {})
          .map(([name, value]) => `${name}=${value}`)
          .join("\n"),
      );
    },
  };
}
