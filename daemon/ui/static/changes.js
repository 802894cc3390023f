// Who has changed what, from the audit log.

import { get } from "./api.js";
import { el, fill, section, table } from "./dom.js";
import { polled } from "./polling.js";
import { missingLines, timeOf } from "./timeline.js";

const REFRESH_MS = 60000; // each request reads the audit log of every node
const ENTRIES = 50;

/** `object`: an ID, or empty for the whole swarm. */
export function changes(object = "") {
  const list = el("div");
  const poll = polled(list, REFRESH_MS, async (signal) => {
    const { Entries, Missing = [] } = await get("audit", { object, result: "ok", tail: ENTRIES }, signal);
    fill(
      list,
      table(
        "Changes by users",
        ["Time", "User", "Action", "Details"],
        Entries.toReversed().map((entry) => [
          timeOf(entry.Time),
          [entry.User, entry.Via && `(${entry.Via})`].filter(Boolean).join(" "),
          [entry.Action, !object && entry.Object].filter(Boolean).join(" "),
          (entry.Summary ?? []).join("; "),
        ]),
        { empty: "The audit log has no such entries." },
      ),
      missingLines("Entries", Missing),
    );
  });
  return { element: section("Changes by users", list), refresh: poll.now, close: poll.close };
}
