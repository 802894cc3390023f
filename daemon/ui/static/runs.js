// The runs of a job or a scheduled service, from the tasks that the managers keep.

import { get } from "./api.js";
import { el, facts, fill, section, table } from "./dom.js";
import { duration, seconds } from "./format.js";
import { mark } from "./marks.js";
import { polled } from "./polling.js";
import { timeOf } from "./timeline.js";

const REFRESH_MS = 5000;
const ENDED = ["complete", "failed", "rejected", "shutdown", "orphaned", "remove"];
export const MARKS = {
  running: "running",
  waiting: "waiting",
  completed: "done",
  failed: "failed",
  stopped: "leaving",
};

/** The newest first. Each slot counts with its last task, so a retry that succeeds makes up for a failure. */
export function runsOf(tasks) {
  const byNumber = new Map();
  for (const task of tasks.toSorted((one, other) => seconds(one.CreatedAt) - seconds(other.CreatedAt))) {
    const number = task.JobIteration?.Index ?? task.Spec.ForceUpdate ?? 0;
    if (!byNumber.has(number)) byNumber.set(number, { started: task.CreatedAt, slots: new Map() });
    byNumber.get(number).slots.set(task.Slot || task.NodeID, task);
  }
  return [...byNumber.values()].reverse().map(({ started, slots }) => {
    const last = [...slots.values()];
    const open = last.filter((task) => !ENDED.includes(task.Status.State));
    const failed = last.find((task) => ["failed", "rejected", "orphaned"].includes(task.Status.State));
    const shown = open[0] ?? failed ?? last.find((task) => task.Status.State !== "complete") ?? last[0];
    let result = shown.Status.State === "complete" ? "completed" : "stopped";
    if (open.length) result = open.some((task) => task.Status.State === "running") ? "running" : "waiting";
    else if (failed) result = "failed";
    const ended = open.length ? null : Math.max(...last.map((task) => seconds(task.Status.Timestamp)));
    return { started, ended, result, task: shown };
  });
}

export function runs(service) {
  const list = el("div");
  const poll = polled(list, REFRESH_MS, async (signal) => {
    const found = runsOf(await get("tasks", { filters: JSON.stringify({ service: [service] }) }, signal));
    const success = found.find((run) => run.result === "completed");
    fill(
      list,
      facts([["Last success", success ? timeOf(success.task.Status.Timestamp) : "none of these runs"]]),
      table(
        "Runs",
        ["Started", "Result", "Duration", "Reason"],
        found.map(({ started, ended, result, task }) => [
          el("a", { href: `#/task/${task.ID}` }, timeOf(started)),
          el("span.state", null, mark(MARKS[result]), result),
          ended ? duration(Math.max(0, Math.round(ended - seconds(started))) * 1e9) : "",
          task.Status.Err ?? "",
        ]),
        { empty: "No run is kept." },
      ),
    );
  });
  return { element: section("Runs", list), close: poll.close };
}
