// What has happened: deployments and other events, failed tasks, and problems. The managers keep it.

import { get } from "./api.js";
import { el, fill } from "./dom.js";
import { dateTime, duration, seconds } from "./format.js";
import { polled } from "./polling.js";

const REFRESH_MS = 5000;
const PAGE = 100;
const ENTRIES_MAX = 1000;
const KINDS = { "": "Everything", event: "Events", task: "Failed tasks", problem: "Problems", alert: "Alerts" };

export const toneOf = (entry) => ({ fault: "bad", warning: "warn" })[entry.Severity] ?? "";

export function linkOf({ Kind, Type, ID, TaskID }) {
  if (Kind === "task") return `#/task/${TaskID}`;
  return ID && (Type === "service" || Type === "node") ? `#/${Type}/${ID}` : null;
}

/** `named`: with the name of an event's object. */
export function textOf({ Kind, Type, Name, Text }, named = true) {
  const text = Kind === "event" && named ? [Type, Name, Text].filter(Boolean).join(" ") : Text;
  return Kind === "event" ? text[0].toUpperCase() + text.slice(1) : text;
}

export const timeOf = (time) => el("time", { datetime: time, title: time }, dateTime(seconds(time)));

function line(entry, own) {
  const [href, text] = [linkOf(entry), textOf(entry, entry.ID !== own)];
  const lasted = entry.Ended && duration(Math.round(seconds(entry.Ended) - seconds(entry.Time)) * 1e9);
  return el(
    `li.${toneOf(entry) || "plain"}`,
    null,
    timeOf(entry.Time),
    el(
      "div",
      null,
      entry.Kind === "problem" &&
        el(`span.badge.${toneOf(entry)}`, null, entry.Ongoing ? "ongoing problem" : `problem for ${lasted}`),
      href && (entry.Kind === "task" || entry.ID !== own) ? el("a", { href }, text) : el("span", null, text),
      entry.Reason && el("span.why", null, entry.Reason),
      entry.Kind === "task" && el("a.more", { href, "aria-label": `Log of the task: ${text}` }, "log"),
    ),
  );
}

/** Of more than three failures in a row of one service with one reason, the last and the first stay, around the number of the others. */
export function folded(entries) {
  const runs = [];
  for (const entry of entries) {
    const last = runs.at(-1)?.[0];
    if (entry.Kind === "task" && last?.Kind === "task" && last.ID === entry.ID && last.Reason === entry.Reason)
      runs.at(-1).push(entry);
    else runs.push([entry]);
  }
  return runs.flatMap((run) => (run.length > 3 ? [run[0], run.length - 2, run.at(-1)] : run));
}

export const missingLines = (what, nodes) =>
  nodes.map((each) => el("p.quiet", null, `${what} of ${each.Node} are missing: ${each.Reason}.`));

/** `query`: the service, node or kind. `loaded` gets each response. */
export function timeline(query, loaded = () => {}) {
  const list = el("div", {
    click: ({ target }) => {
      if (!target.matches(".unfold")) return;
      kind.value = "task";
      again();
    },
  });
  let [limit, until] = [PAGE, ""];
  const again = () => poll.now();
  const kind = el(
    "select",
    { "aria-label": "Kind of entries", change: again },
    Object.entries(KINDS).map(([value, words]) => el("option", { value }, words)),
  );
  const end = el("input", {
    type: "datetime-local",
    change: () => {
      until = end.value ? String(Math.floor(Date.parse(end.value) / 1000) + 60) : "";
      again();
    },
  });
  const older = el(
    "button",
    {
      type: "button",
      hidden: true,
      click: () => {
        limit = Math.min(limit * 4, ENTRIES_MAX);
        again();
      },
    },
    "Show older entries",
  );
  const poll = polled(list, REFRESH_MS, async (signal) => {
    const found = await get("swarm/timeline", { kind: kind.value, ...query, limit, until }, signal);
    const lines = (kind.value ? found.Entries : folded(found.Entries)).map((each) =>
      typeof each === "number"
        ? el("li", null, el("button.unfold", { type: "button" }, `Show ${each} more such tasks`))
        : line(each, query.service ?? query.node),
    );
    fill(
      list,
      lines.length ? el("ol.timeline", null, lines) : el("p.quiet", null, "Nothing is recorded."),
      missingLines("Entries", found.Missing),
      found.More && limit === ENTRIES_MAX && el("p.quiet", null, "For older entries, choose an earlier time above."),
    );
    older.hidden = !found.More || limit === ENTRIES_MAX;
    loaded(found);
  });
  const element = el(
    "section",
    { "aria-label": "Timeline" },
    el(
      "div.row",
      null,
      el("h2", null, query.kind ? "Sent and silenced" : "Timeline"),
      !query.kind && kind,
      el("label.inline", null, "Until", end),
    ),
    list,
    older,
  );
  return { element, refresh: poll.now, close: poll.close };
}
