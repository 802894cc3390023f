// Tasks with their node and state.

import { el, table } from "./dom.js";
import { dateTime } from "./format.js";
import { mark } from "./marks.js";
import { KINDS } from "./model.js";

export function taskTable(model, tasks, { node = true } = {}) {
  const sorted = tasks.sort((one, other) =>
    model.taskName(one).localeCompare(model.taskName(other), "en", { numeric: true }),
  );
  return table(
    "Tasks",
    ["Task", "State", ...(node ? ["Node"] : []), "Since", "Reason"],
    sorted
      .slice(0, 500)
      .map((task) => [
        el("a", { href: `#/task/${task.id}` }, model.taskName(task)),
        el(
          "span.state",
          { title: KINDS[model.kind(task)] },
          mark(model.kind(task)),
          model.stateOf(task),
          model.services.get(task.service)?.CanaryTasks?.includes(task.id) && el("span.badge", null, "canary"),
        ),
        ...(node
          ? [
              task.node
                ? el("a", { href: `#/node/${task.node}` }, model.nodes.get(task.node)?.Name ?? task.node)
                : "none yet",
            ]
          : []),
        el("time", null, dateTime(task.since)),
        task.reason,
      ]),
  );
}
