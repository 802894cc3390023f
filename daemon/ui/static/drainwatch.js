// Which services wait for a drained node, as the managers find.

import { get } from "./api.js";
import { el } from "./dom.js";
import { polled } from "./polling.js";

const REFRESH_MS = 3000;

/** `changed`: is called with each response. */
export function drainWatch(model, changed) {
  let reports = [];
  const drained = () =>
    [...model.nodes.values()].filter((node) => node.Availability === "drain").map((node) => node.Name);
  const poll = polled(el("div"), REFRESH_MS, async (signal) => {
    reports = drained().length ? await get("swarm/status", {}, signal) : [];
    changed();
  });
  /** Those that wait for the node with this name, or for any. */
  function services(name = "") {
    const names = drained().filter((each) => !name || each === name);
    return reports.filter((report) => Object.values(report.AwaitedNodes ?? {}).some((each) => names.includes(each)));
  }
  return { services, close: poll.close };
}
