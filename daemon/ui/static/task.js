// One task: where it runs or how it ended, its log, and what goes on in its container, on whatever node that is.
// Of a task that the swarm has removed, the timeline and the node's kept log remain.

import { get } from "./api.js";
import { el, facts, fill, section } from "./dom.js";
import { image } from "./format.js";
import { inside } from "./inside.js";
import { keptLog, taskLog } from "./logsources.js";
import { logViewer } from "./logviewer.js";
import { spot } from "./polling.js";
import { timeOf } from "./timeline.js";

const BAD = ["failed", "rejected", "orphaned"];
const ENDED = [...BAD, "complete", "shutdown", "remove"];

export function task(context, id) {
  const { model } = context;
  const [head, room, about, log] = [el("div"), el("div"), el("div"), logViewer(id)];
  let [within, logged, shown, closed, removed] = [null, "", "", false, false];

  /** `kind`: changes when the task gets its node, and when it ends. */
  function showLog(kind, source) {
    if (kind === logged || closed) return;
    logged = kind;
    log.show(source);
  }

  function showInside(container) {
    if (container === shown || closed) return;
    shown = container;
    within?.close();
    within = container && !context.reader ? inside(`containers/task/${id}`, `tasks/${id}`, context) : null;
    room.replaceChildren(within?.element ?? "");
  }

  const nodeLink = (node) => (node ? el("a", { href: `#/node/${node}` }, model.nodes.get(node)?.Name ?? node) : "none");

  function heading(serviceId, service, title, state, words, time) {
    fill(
      head,
      el(
        "p.path",
        null,
        el("a", { href: "#/" }, "Swarm"),
        " / ",
        el("a", { href: `#/service/${serviceId}` }, service || "Service"),
        " / Task",
      ),
      el("h1", null, title),
      el(
        `p.verdict${BAD.includes(state) ? ".bad" : ["running", "complete"].includes(state) ? ".good" : ".busy"}`,
        { role: "status" },
        el("b", null, state),
        el("span", null, ENDED.includes(state) ? ["on ", timeOf(time), words && ": "] : "", words),
      ),
    );
  }

  async function loadRemoved() {
    const [entry] = (await get("swarm/timeline", { task: id })).Entries;
    removed = Boolean(entry);
    showInside("");
    showLog("kept", keptLog({ task: id, node: entry?.NodeID ?? "" }));
    if (!entry) return fill(head, el("h1", null, "This task was removed"));
    heading(entry.ID, entry.Name, entry.Text.split(" ")[0], entry.Action, entry.Reason, entry.Time);
    return fill(
      about,
      facts([
        ["Node", nodeLink(entry.NodeID)],
        ["Exit code", entry.ExitCode || null],
        ["Task", `${id} (removed)`],
      ]),
    );
  }

  async function load() {
    const [found] = await get("tasks", { filters: JSON.stringify({ id: [id] }) });
    if (!found) return loadRemoved();
    const [where, status] = [model.nodes.get(found.NodeID)?.Name ?? found.NodeID, found.Status];
    const [service, container] = [model.services.get(found.ServiceID)?.Name ?? "", status.ContainerStatus?.ContainerID];
    heading(
      found.ServiceID,
      service,
      `${service}.${found.Slot ?? where}`,
      status.State,
      status.Err ?? status.Message ?? "",
      status.Timestamp,
    );
    fill(
      about,
      facts([
        ["Node", nodeLink(found.NodeID)],
        ["Desired state", found.DesiredState],
        ["Image", image(found.Spec.ContainerSpec?.Image)],
        ["Exit code", status.ContainerStatus?.ExitCode || null],
        ["Container", container?.slice(0, 12)],
      ]),
    );
    if (ENDED.includes(status.State)) showLog("kept", keptLog({ task: id, node: found.NodeID ?? "" }));
    else showLog(`live on ${found.NodeID}`, taskLog(model, found));
    return showInside(status.State === "running" ? container : "");
  }

  return {
    element: el("div.detail", null, head, room, section("Log", log.element), section("About", about)),
    title: "Task",
    close: () => {
      closed = true;
      log.close();
      within?.close();
    },
    update(touched) {
      const known = model.tasks.get(id);
      if (!removed && (touched.all || (known ? touched.nodes.has(known.node) : touched.services.size)))
        spot(head, load);
    },
  };
}
