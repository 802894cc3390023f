// One node: its tasks, and whether it takes more.

import { change, get } from "./api.js";
import { changes } from "./changes.js";
import { bytes, el, facts, fill, section } from "./dom.js";
import { field, labelsOf, present, spot } from "./forms.js";
import { percent } from "./model.js";
import { rates } from "./rates.js";
import { taskTable } from "./service.js";
import { timeline } from "./timeline.js";

const CHOICES = { active: "takes tasks", pause: "keeps its tasks, takes no new ones", drain: "its tasks move away" };

export function node({ model, readOnly }, id) {
  const [head, use, tasks, about] = [el("div"), el("div"), el("div"), el("div")];
  const choice = el("select", null, Object.entries(CHOICES).map(([value, words]) => el("option", { value }, `${value}: ${words}`)));
  const labels = el("textarea", { rows: 3, spellcheck: "false", placeholder: "name=value, one per line" });
  const capacity = () => ({ cpus: model.nodes.get(id)?.NanoCPUs / 1e9, memory: model.nodes.get(id)?.MemoryBytes });
  const [charts, past] = [model.nodes.has(id) ? rates({ node: id }, { capacity }) : null, timeline({ node: id })];
  const made = readOnly ? null : changes(id);
  charts?.element.append(use);

  async function update(edit) {
    const now = await get(`nodes/${id}`);
    edit(now.Spec);
    await change(`nodes/${id}/update`, { version: now.Version.Index }, now.Spec);
    await load();
    made?.refresh();
  }

  async function load() {
    const found = await get(`nodes/${id}`);
    present(choice, found.Spec.Availability);
    const pairs = Object.entries(found.Spec.Labels ?? {}).map(([name, value]) => `${name}=${value}`);
    present(labels, pairs.join("\n"));
    const { Engine: engine, Platform: platform } = found.Description;
    fill(about, facts([
      ["Address", found.Status.Addr], ["Role", found.Spec.Role], ["Labels", pairs.join(", ")],
      ["Manager", found.ManagerStatus && `${found.ManagerStatus.Leader ? "leader, " : ""}${found.ManagerStatus.Reachability}`],
      ["Engine", engine?.EngineVersion], ["Platform", platform && `${platform.OS}/${platform.Architecture}`],
    ]));
  }

  const element = el("div.detail", null, head, !readOnly && el("div.actions", null,
    field("Availability", choice, "Set", () => update((spec) => { spec.Availability = choice.value; })),
    field("Labels", labels, "Save", () => update((spec) => { spec.Labels = labelsOf(labels.value); }))),
  charts?.element, section("Tasks", tasks), past.element, made?.element, section("About", about));

  /** Of the whole host, beside what the tasks reserve. */
  function measure(row) {
    const [reserved, now] = [model.reserved(id), model.use(id)];
    fill(use, !now && el("p.quiet", null, "This node is not reporting its usage."),
      facts([
        ["CPU", now && `${percent(now.cpu)} of ${+(row.NanoCPUs / 1e9).toFixed(2)} CPUs`],
        ["Memory", now && `${bytes(now.memory)} of ${bytes(row.MemoryBytes)}`],
        ["Disk", now?.diskSize ? `${bytes(now.disk)} of ${bytes(now.diskSize)}` : ""],
        ["Reserved", `${+(reserved.cpus / 1e9).toFixed(2)} of ${+(row.NanoCPUs / 1e9).toFixed(2)} CPUs, ${bytes(reserved.memory)} of memory`],
      ]));
  }

  return {
    element,
    title: "Node",
    close() {
      charts?.close();
      past.close();
      made?.close();
    },
    update(touched) {
      const row = model.nodes.get(id);
      if (!row) {
        if (!model.whole) return;
        fill(head, el("h1", null, "This node was removed"));
        charts?.close();
        for (const each of element.children) each.hidden = each !== head && each !== past.element;
        return;
      }
      if (touched.all || touched.nodes.has(id) || touched.uses.has(id)) measure(row);
      if (!touched.all && !touched.nodes.has(id)) return;
      fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Node"), el("h1", null, row.Name),
        el(`p.verdict${row.State === "ready" ? ".good" : ".bad"}`, { role: "status" }, el("b", null, row.State),
          row.Message && ` ${row.Message}`, ` · ${row.Availability}${id === model.leader ? " · leader" : model.isSilent(id) ? " · its manager is unreachable" : ""}`));
      fill(tasks, taskTable(model, model.tasksOf(model.ofNode, id), { node: false }));
      if (touched.all || touched.objects.has(id)) spot(head, load);
    },
  };
}
