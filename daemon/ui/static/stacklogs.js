// The output of all services of a stack, or of one, as it comes. A search also reads what the nodes have kept.

import { objects } from "./api.js";
import { el, fill } from "./dom.js";
import { logPane, searchKept, sortable } from "./logs.js";
import { servicesOf, shortName, stackLink } from "./stackstate.js";
import { whileVisible } from "./streams.js";

const AGAIN_MS = 3000;
const FEED_WAIT_MS = 100;
const [TAIL_OF_STACK, TAIL_MIN, TAIL_MAX] = [1000, 20, 200];

/** The nodes' regular expression for these words, in any case. */
export const patternOf = (words) => `(?i)${words.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}`;

/** A line of `GET /swarm/logs`, as the pane takes it. */
export function lineOf({ Time, Data, Stderr }, who) {
  const words = new TextDecoder().decode(Uint8Array.from(atob(Data), (letter) => letter.charCodeAt(0))).replace(/\r?\n$/, "");
  return { time: sortable(new Date(Time / 1e6).toISOString()), who, words, stderr: Stderr };
}

/** `chosen`: the ID of a service; empty for all. */
export function stackLogs({ model }, stack, chosen) {
  const choice = el("select", { "aria-label": "Service", change: () => {
    chosen = choice.value;
    history.replaceState(null, "", stackLink(stack, "logs", chosen));
    start();
  } });
  const earlier = el("button", { type: "button", disabled: true, click: search }, "Search earlier lines");
  const pane = logPane(stack, { before: choice, after: earlier });
  const missing = el("div", { role: "status" });
  let [stop, timer, known, searched] = [null, 0, null, ""];

  function search() {
    searched = pane.search.value.trim();
    start();
  }
  pane.search.addEventListener("keydown", (event) => event.key === "Enter" && search());
  pane.search.addEventListener("input", () => {
    earlier.disabled = !pane.search.value.trim();
    if (pane.search.value.includes(searched)) return;
    searched = ""; // the pane has only the matches of other words
    start();
  });

  const nameOf = (id) => shortName(stack, model.services.get(id)?.Name ?? "removed");

  /** `first`: gets the time of each task's first line. */
  async function follow(ids, signal, first) {
    const tail = searched ? 0 : Math.min(TAIL_MAX, Math.max(TAIL_MIN, Math.floor(TAIL_OF_STACK / ids.length)));
    for await (const batches of objects("/api/swarm/logs", { services: ids.join(","), follow: 1, stdout: 1, stderr: 1, tail }, signal)) {
      const lines = batches.flatMap(({ ServiceID, TaskID, NodeID, Lines = [], Error: error }) => {
        if (error) pane.note(`The log of ${nameOf(ServiceID)} is incomplete: ${error}`, "err");
        const slot = model.tasks.get(TaskID)?.slot;
        const found = Lines.map((line) => lineOf(line, `${nameOf(ServiceID)}${slot ? `.${slot}` : ""}@${model.nodes.get(NodeID)?.Name ?? "?"}`));
        if (found.length && !first.has(TaskID)) first.set(TaskID, found[0].time);
        return found;
      });
      // Other lines would push the matches out of the pane.
      pane.add(lines.filter((line) => line.words.toLowerCase().includes(searched.toLowerCase())));
    }
  }

  async function searchEarlier(signal, first) {
    const query = { ...(chosen ? { services: chosen } : { stack }), ...(searched ? { grep: patternOf(searched) } : { tail: TAIL_MAX }) };
    const { lines, notes } = await searchKept(query, signal);
    pane.add(lines.filter((line) => !(line.time >= first.get(line.taskId))).map((line) => ({ ...line, who: `${shortName(stack, line.who)}@${line.node}` })));
    if (!lines.length) pane.note(searched ? "No earlier line matches." : "No logs are kept.");
    notes.forEach((text) => pane.note(text));
  }

  async function read(signal) {
    while (!model.whole) { // the lines get their names from the feed, which a tab also has to open again
      await new Promise((go) => setTimeout(go, FEED_WAIT_MS));
      signal.throwIfAborted();
    }
    const ids = servicesOf(model, stack).map((service) => service.ID).filter((id) => !chosen || id === chosen);
    const first = new Map();
    pane.clear();
    if (searched || !ids.length) pane.run(searchEarlier(signal, first));
    if (!ids.length) return;
    await follow(ids, signal, first);
    pane.note("The log has ended.");
  }

  function start() {
    close();
    const { signal } = stop = new AbortController();
    whileVisible(read, signal).catch((error) => {
      if (signal.aborted) return;
      pane.note(`Connecting again: ${error.message}`, "err");
      timer = setTimeout(start, AGAIN_MS);
    });
  }

  function close() {
    stop?.abort();
    clearTimeout(timer);
  }

  return { element: el("section.stacklog", { "aria-label": "Logs" }, missing, pane.element), close, update() {
    const down = [...model.nodes.values()].filter((node) => node.State !== "ready").map((node) => node.Name);
    fill(missing, down.length > 0 && el("p.note", null, `This log has no lines from nodes that are down: ${down.join(", ")}.`));
    const services = servicesOf(model, stack);
    const ids = services.map((service) => service.ID);
    if (!model.whole || ids.join() === known) return;
    known = ids.join();
    if (!ids.includes(chosen)) chosen = "";
    fill(choice, el("option", { value: "" }, "All services"), services.map((service) => el("option", { value: service.ID }, nameOf(service.ID))));
    choice.value = chosen;
    start();
  } };
}
