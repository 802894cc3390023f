// One task: where it runs or how it ended, its log, and what goes on in its container, on whatever node that is.

import { get } from "./api.js";
import { el, facts, fill, image, section } from "./dom.js";
import { spot } from "./forms.js";
import { inside } from "./inside.js";
import { logs } from "./logs.js";

const BAD = ["failed", "rejected", "orphaned"];

export function task(context, id) {
  const { model } = context;
  const [head, room, about] = [el("div"), el("div"), el("div")];
  const output = logs(`tasks/${id}/logs`);
  let [within, shown] = [null, ""];

  async function load() {
    const found = await get(`tasks/${id}`);
    const [where, status] = [model.nodes.get(found.NodeID)?.Name ?? found.NodeID, found.Status];
    const [service, container] = [model.services.get(found.ServiceID)?.Name ?? "", status.ContainerStatus?.ContainerID];
    fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / ",
      el("a", { href: `#/service/${found.ServiceID}` }, service || "Service"), " / Task"),
    el("h1", null, `${service}.${found.Slot ?? where}`),
    el(`p.verdict${BAD.includes(status.State) ? ".bad" : status.State === "running" ? ".good" : ".busy"}`, { role: "status" },
      el("b", null, status.State), ` ${status.Err ?? status.Message ?? ""}`));
    fill(about, facts([
      ["Node", found.NodeID ? el("a", { href: `#/node/${found.NodeID}` }, where) : "none yet"],
      ["Desired state", found.DesiredState],
      ["Image", image(found.Spec.ContainerSpec?.Image)],
      ["Exit code", status.ContainerStatus?.ExitCode || null],
      ["Container", container?.slice(0, 12)],
    ]));
    const running = status.State === "running" ? container : "";
    if (running === shown) return;
    shown = running;
    within?.close();
    within = running ? inside(`containers/task/${id}`, `tasks/${id}`, context) : null;
    room.replaceChildren(within?.element ?? "");
  }

  return {
    element: el("div.detail", null, head, room, section("Log", output.element), section("About", about)),
    title: "Task",
    close: () => {
      output.close();
      within?.close();
    },
    update(touched) {
      const known = model.tasks.get(id);
      if (touched.all || (known ? touched.nodes.has(known.node) : touched.services.size)) spot(head, load);
    },
  };
}
