// One node: its state, usage and tasks.

import { get } from "./api.js";
import { changes } from "./changes.js";
import { el, facts, fill, section } from "./dom.js";
import { drainWatch } from "./drainwatch.js";
import { bytes, percent } from "./format.js";
import { nodeActions } from "./nodeactions.js";
import { spot } from "./polling.js";
import { rates } from "./rates.js";
import { taskTable } from "./tasktable.js";
import { timeline } from "./timeline.js";

export function node({ model, readOnly }, id) {
  const [head, use, tasks, about] = [el("div"), el("div"), el("div"), el("div")];
  const capacity = () => ({ cpus: model.nodes.get(id)?.NanoCPUs / 1e9, memory: model.nodes.get(id)?.MemoryBytes });
  const [charts, past] = [model.nodes.has(id) ? rates({ node: id }, { capacity }) : null, timeline({ node: id })];
  const made = readOnly ? null : changes(id);
  charts?.element.append(use);
  const actions = readOnly
    ? null
    : nodeActions(id, async () => {
        await load();
        made.refresh();
      });
  const waiting = drainWatch(model, drawHead);

  function drawHead() {
    const row = model.nodes.get(id);
    if (!row) return;
    const stopped = waiting.services(row.Name);
    const tone =
      row.State !== "ready" ? "bad" : stopped.length ? "warn" : row.Availability === "active" ? "good" : "gone";
    fill(
      head,
      el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Node"),
      el("h1", null, row.Name),
      el(
        `p.verdict.${tone}`,
        { role: "status" },
        el("b", null, row.State),
        row.Message && ` ${row.Message}`,
        ` · ${row.Availability}${id === model.leader ? " · leader" : model.isSilent(id) ? " · its manager is unreachable" : ""}`,
      ),
      stopped.map(({ ID, Name }) =>
        el("p.note", null, el("a", { href: `#/service/${ID}` }, Name), " waits for this node to be active again."),
      ),
    );
  }

  async function load() {
    const found = await get(`nodes/${id}`);
    actions?.show(found);
    const pairs = Object.entries(found.Spec.Labels ?? {}).map(([name, value]) => `${name}=${value}`);
    const { Engine: engine, Platform: platform } = found.Description;
    fill(
      about,
      facts([
        ["Address", found.Status.Addr],
        ["Role", found.Spec.Role],
        ["Labels", pairs.join(", ")],
        [
          "Manager",
          found.ManagerStatus && `${found.ManagerStatus.Leader ? "leader, " : ""}${found.ManagerStatus.Reachability}`,
        ],
        ["Engine", engine?.EngineVersion],
        ["Platform", platform && `${platform.OS}/${platform.Architecture}`],
      ]),
    );
  }

  const element = el(
    "div.detail",
    null,
    head,
    actions?.element,
    charts?.element,
    section("Tasks", tasks),
    past.element,
    made?.element,
    section("About", about),
  );

  /** Of the whole host, beside what the tasks reserve. */
  function measure(row) {
    const [reserved, now] = [model.reserved(id), model.use(id)];
    fill(
      use,
      !now && el("p.quiet", null, "This node is not reporting its usage."),
      facts([
        ["CPU", now && `${percent(now.cpu)} of ${+(row.NanoCPUs / 1e9).toFixed(2)} CPUs`],
        ["Memory", now && `${bytes(now.memory)} of ${bytes(row.MemoryBytes)}`],
        ["Disk", now?.diskSize ? `${bytes(now.disk)} of ${bytes(now.diskSize)}` : ""],
        [
          "Reserved",
          `${+(reserved.cpus / 1e9).toFixed(2)} of ${+(row.NanoCPUs / 1e9).toFixed(2)} CPUs, ${bytes(reserved.memory)} of memory`,
        ],
      ]),
    );
  }

  return {
    element,
    title: "Node",
    close() {
      charts?.close();
      past.close();
      waiting.close();
      made?.close();
    },
    update(touched) {
      const row = model.nodes.get(id);
      if (!row) {
        if (!model.whole) return;
        fill(head, el("h1", null, "The swarm has no such node"));
        charts?.close();
        for (const each of element.children) each.hidden = each !== head && each !== past.element;
        return;
      }
      if (touched.all || touched.nodes.has(id) || touched.uses.has(id)) measure(row);
      if (!touched.all && !touched.nodes.has(id)) return;
      drawHead();
      fill(tasks, taskTable(model, model.tasksOf(model.ofNode, id), { node: false }));
      if (touched.all || touched.objects.has(id)) spot(head, load);
    },
  };
}
