// The events of this host and of the swarm, in words. No elements here.

import { image } from "./format.js";

const EVENTS_MAX = 300;
const REPEAT_S = 10;

export const UPDATES = {
  updating: "updating",
  paused: "update paused",
  rollback_started: "rolling back",
  rollback_paused: "rollback paused",
};

/** Events of managers: an attribute, its value, a tone, and what to say. */
const MANAGERS = [
  ["reachability.new", "unreachable", "bad", "is unreachable"],
  ["reachability.new", "reachable", "good", "is back"],
  ["leader.new", "true", "", "is the leader"],
  ["leader.new", "false", "", "is no longer the leader"],
];

const DONE = { create: "created", update: "updated", remove: "removed" };

export class EventLog {
  constructor() {
    this.events = []; // the newest first
    this.pasts = 0; // how often earlier events were added
  }

  /** `routine`: the everyday work of this host's engine, such as a pull. */
  note(tone, text, href, time = Date.now() / 1000, routine = false) {
    this.events.unshift({ tone, text, href, time, routine });
    this.events.length = Math.min(this.events.length, EVENTS_MAX);
  }

  /** Events from before the page was opened. */
  addPast(events) {
    this.events = [...this.events, ...events].sort((one, other) => other.time - one.time).slice(0, EVENTS_MAX);
    this.pasts += 1;
  }

  takePast(events) {
    const known = this.events;
    this.events = [];
    for (const event of events) this.take(event);
    const isNew = (event) => !known.some((each) => each.time === event.time && each.text === event.text);
    const past = this.events.filter(isNew);
    this.events = known;
    this.addPast(past);
  }

  take(event) {
    const { Type: type, Action: action, Actor: actor } = event;
    const told = actor.Attributes ?? {};
    if (type === "container" && told["com.docker.swarm.task.id"]) return; // the picture tells of tasks
    const name = told.name || told.image || actor.ID?.slice(0, 12) || "";
    if (told["shoal.selftest"] || name.startsWith("shoal-selftest-")) return; // of shoal doctor
    const manager = type === "node" && MANAGERS.find(([key, value]) => told[key] === value);
    if (manager) return this.note(manager[2], `Manager ${name} ${manager[3]}`, `#/node/${actor.ID}`, event.time);
    const changes = Object.keys(told)
      .filter((key) => key.endsWith(".new") && key !== "state.new")
      .map((key) => {
        if (key !== "updatestate.new")
          return `${key.slice(0, -4)} ${image(told[`${key.slice(0, -4)}.old`] ?? "none")} → ${image(told[key])}`;
        return UPDATES[told[key]] ?? (told[key] === "completed" ? "update completed" : told[key].replaceAll("_", " "));
      });
    if (type === "node" && action === "update" && !changes.length) return;
    const bad = action === "oom" || (action === "die" && told.exitCode && told.exitCode !== "0");
    const exit = action === "die" ? ` (exit code ${told.exitCode ?? "unknown"})` : "";
    const href =
      action === "destroy" || action === "remove"
        ? null
        : type === "container" || type === "service" || type === "node"
          ? `#/${type}/${actor.ID}`
          : null;
    if (event.scope === "swarm" && DONE[action]) {
      // worded like the timeline's entries, which follow in the same list
      const text = `${type[0].toUpperCase()}${type.slice(1)} ${name}${changes.length ? `: ${changes.join(", ")}` : ` ${DONE[action]}`}`;
      // One deployment writes a service several times.
      const isRepeated = this.events.some((each) => each.text === text && event.time - each.time < REPEAT_S);
      return isRepeated && !changes.length ? undefined : this.note("", text, href, event.time);
    }
    this.note(
      bad ? "bad" : "",
      `${[type, name].filter(Boolean).join(" ")}: ${changes.join(", ") || action}${exit}`,
      href,
      event.time,
      event.scope === "local" && !bad,
    );
  }
}
