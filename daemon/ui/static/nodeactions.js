// What a user can do to a node. Whatever takes tasks off it asks first.

import { change, drainPlan, get } from "./api.js";
import { affected, confirmed } from "./dialogs.js";
import { el } from "./dom.js";
import { baseOf, field, present } from "./forms.js";
import { textOf, withEdit } from "./labels.js";

const CHOICES = {
  active: "takes tasks",
  pause: "keeps its tasks, takes no new ones",
  drain: "stops its tasks, takes no new ones",
};

/** The constraints of the node's tasks that name a changed label. A task is stopped when its node no longer meets them. */
async function listConstraints({ ID, Spec }, wanted) {
  const before = Spec.Labels ?? {};
  const keys = Object.keys({ ...before, ...wanted })
    .filter((name) => before[name] !== wanted[name])
    .map((name) => `node.labels.${name}`.toLowerCase());
  const tasks = await get("tasks", { filters: JSON.stringify({ node: [ID], "desired-state": ["running"] }) });
  return (await get("services"))
    .filter((service) => tasks.some((task) => task.ServiceID === service.ID))
    .flatMap((service) =>
      (service.Spec.TaskTemplate.Placement?.Constraints ?? [])
        .filter((text) => keys.includes(text.split(/[=!]=/)[0].trim().toLowerCase()))
        .map((text) => `${service.Spec.Name}: ${text}`),
    )
    .sort();
}

const CONSTRAINED = "These services run here, and their tasks are stopped if the node no longer meets the constraint:";

/** `changed`: is called after each change. */
export function nodeActions(id, changed) {
  const choice = el(
    "select",
    null,
    Object.entries(CHOICES).map(([value, words]) => el("option", { value }, `${value}: ${words}`)),
  );
  const labels = el("textarea", { rows: 3, spellcheck: "false", placeholder: "name=value, one per line" });

  /** `edit(spec)` returns the fields to change. `list(node, fields)` returns the lines of the question, or null for none. */
  function update(edit, list, ask) {
    return confirmed("the node or what runs on it", {
      async read() {
        const node = await get(`nodes/${id}`);
        const fields = edit(node.Spec);
        return { shown: await list(node, fields), node, fields };
      },
      ask: ({ shown, node }, sure) => !shown || ask(shown, node.Description.Hostname, sure),
      act: ({ node, fields }) =>
        change(`nodes/${id}/update`, { version: node.Version.Index }, { ...node.Spec, ...fields }),
    });
  }

  function setAvailability() {
    const wanted = choice.value;
    return update(
      () => ({ Availability: wanted }),
      (node) => (wanted === "drain" && node.Spec.Availability !== "drain" ? drainPlan(id) : null),
      (lines, name, sure) =>
        sure(
          `Drain ${name}`,
          lines.length ? affected("Services", lines) : el("p", null, "No task runs on this node."),
          "Drain",
        ),
    );
  }

  function saveLabels() {
    const [before, after] = [baseOf(labels), labels.value];
    return update(
      (spec) => ({ Labels: withEdit(spec.Labels, before, after) }),
      (node, { Labels }) => listConstraints(node, Labels).then((lines) => (lines.length ? lines : null)),
      (lines, name, sure) =>
        sure(`Change the labels of ${name}`, [el("p", null, CONSTRAINED), affected("Services", lines)], "Save"),
    );
  }

  return {
    element: el(
      "div.actions",
      null,
      field("Availability", choice, "Set", setAvailability, changed),
      field("Labels", labels, "Save", saveLabels, changed),
    ),
    show({ Spec }) {
      present(choice, Spec.Availability);
      present(labels, textOf(Spec.Labels));
    },
  };
}
