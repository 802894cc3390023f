// What is known of the swarm, from the feed. No elements here.

import { EventLog, UPDATES } from "./eventlog.js";

export const byName = new Intl.Collator("en", { numeric: true }).compare;

/** Kinds of tasks, each with a colour and a shape of its own (marks.js). */
export const KINDS = {
  running: "running",
  starting: "starting",
  waiting: "waiting",
  failed: "failed",
  leaving: "stopping or unreachable",
  done: "completed",
};

/** By the state of a run: the words for any service, and for a scheduled one. */
const ENDS = {
  completed: ["Completed", "Last run completed"],
  failed: ["Failed", "Last run failed"],
  none: ["", "Waiting for its schedule"],
};

export class Model {
  constructor() {
    this.log = new EventLog();
    this.alone = null; // why there is no picture of a swarm
    this.lost = "";
    this.isServerLost = false; // the web UI's own server, which says nothing about the engine
    this.whole = false;
    this.leader = null;
    this.isLeaderSilent = false; // not from the feed: see api.js
    this.status = null; // what `shoal status` adds to the managers' problems, once it is known
    this.clear();
  }

  clear() {
    this.nodes = new Map();
    this.services = new Map();
    this.tasks = new Map();
    this.ofNode = new Map();
    this.ofService = new Map();
    this.standings = new Map();
    this.ranks = null;
    this.silent = new Set(); // nodes whose managers the leader does not hear
    this.unreached = new Set(); // without a leader, nodes that this manager cannot reach
    this.readings = new Map(); // what hosts use
    this.problems = []; // what the managers find wrong, the worst first
    this.wrong = []; // the same, each followed by its consequences
    this.touched = { ...nothing(), all: true };
  }

  /** What has changed since the last call. */
  taken() {
    const touched = this.touched;
    this.touched = nothing();
    return touched;
  }

  take(message) {
    if (message.Event) return this.log.take(message.Event);
    if (message.Past) return this.log.takePast(message.Past);
    if (message.Status) this.status = message.Status;
    if ("Lost" in message) this.lost = message.Lost;
    if ("Alone" in message) {
      this.clear();
      [this.alone, this.lost, this.whole] = [message.Alone, "", false];
    }
    if (message.Begins) {
      this.clear();
      [this.alone, this.lost, this.whole] = [null, "", false];
    }
    if ("Leader" in message) [this.leader, this.touched.all] = [message.Leader, true];
    if (message.Silent) [this.silent, this.touched.all] = [new Set(message.Silent), true];
    if (message.Troubles) {
      this.problems = message.Troubles.filter((trouble) => !trouble.Cause);
      const all = this.problems.flatMap((trouble) => [trouble, ...(trouble.Consequences ?? [])]);
      for (const { ID } of [...this.wrong, ...all]) this.touched.services.add(ID);
      this.wrong = all.map((trouble) => ({ Kind: "", ID: "", Why: "", Cure: "", ...trouble }));
      const unreached = this.leaderless() ? this.wrong.filter((trouble) => trouble.Key.startsWith("node-down/")) : [];
      if (unreached.length || this.unreached.size) {
        this.standings.clear();
        this.touched.all = true;
      }
      this.unreached = new Set(unreached.map((trouble) => trouble.ID));
    }
    for (const [id, cpu, memory, disk, diskSize] of message.Uses ?? []) {
      this.readings.set(id, { cpu: cpu / 1000, memory, disk, diskSize });
      this.touched.uses.add(id);
    }
    for (const node of message.Nodes ?? []) {
      const known = this.nodes.get(node.ID);
      const now = {
        Name: node.ID.slice(0, 8),
        State: "",
        Message: "",
        Availability: "active",
        Role: "worker",
        Addr: "",
        NanoCPUs: 0,
        MemoryBytes: 0,
        ...node,
      };
      if (known && this.whole && known.State !== now.State) {
        this.log.note(now.State === "ready" ? "good" : "bad", `Node ${now.Name} is ${now.State}`, `#/node/${now.ID}`);
      }
      if (known?.State !== now.State) {
        // its tasks are out of sight, or back
        this.standings.clear();
        this.touched.all = true;
      }
      this.nodes.set(node.ID, now);
      this.touched.nodes.add(node.ID);
      this.touched.objects.add(node.ID);
    }
    for (const service of message.Services ?? []) {
      this.services.set(service.ID, {
        Name: "",
        Image: "",
        Stack: "",
        Mode: "replicated",
        Replicas: 0,
        UpdateState: "",
        UpdateMessage: "",
        UpdateDone: 0,
        UpdateOf: 0,
        NanoCPUs: 0,
        MemoryBytes: 0,
        Ports: [],
        Urls: [],
        Priorities: {},
        CanaryTasks: null,
        Scheduled: false,
        Stopped: false,
        RunState: "",
        RunCompleted: 0,
        ...service,
      });
      this.touched.services.add(service.ID);
      this.touched.objects.add(service.ID);
      this.standings.delete(service.ID);
      this.ranks = null;
    }
    for (const row of message.Tasks ?? []) this.#put(readTask(row));
    for (const row of message.Ended ?? []) this.#end(readTask(row));
    for (const id of message.Gone ?? []) {
      this.touched.all = true;
      this.nodes.delete(id);
      this.services.delete(id);
      this.readings.delete(id);
    }
    if (message.Whole) [this.whole, this.touched.all] = [true, true];
    return undefined;
  }

  #put(task) {
    const before = this.tasks.get(task.id);
    task.arrived = before?.node === task.node ? before.arrived : this.whole ? performance.now() : -Infinity;
    if (before && before.node !== task.node) this.#drop(before);
    this.tasks.set(task.id, task);
    for (const [index, key] of [
      [this.ofNode, task.node],
      [this.ofService, task.service],
    ]) {
      if (!index.has(key)) index.set(key, new Set());
      index.get(key).add(task.id);
    }
    this.#touch(task);
  }

  #drop(task) {
    this.tasks.delete(task.id);
    this.ofNode.get(task.node)?.delete(task.id);
    this.ofService.get(task.service)?.delete(task.id);
    this.#touch(task);
  }

  #end(task) {
    const before = this.tasks.get(task.id);
    if (before) this.#drop(before);
    this.touched.services.add(task.service);
    if (["failed", "rejected", "orphaned"].includes(task.state)) {
      const where = this.nodes.get(task.node)?.Name ?? "no node";
      this.log.note(
        "bad",
        `${this.taskName(task)} ${task.state} on ${where}${task.reason ? `: ${task.reason}` : ""}`,
        `#/task/${task.id}`,
      );
    }
  }

  #touch(task) {
    this.touched.nodes.add(task.node);
    this.touched.services.add(task.service);
    this.standings.delete(task.service);
  }

  // --- what follows from it ------------------------------------------------------------------------------------------

  /** The problem of a manager without a leader, whose copy of the state gets no changes. */
  leaderless() {
    return this.problems.find((problem) => problem.Key === "no-leader");
  }

  /** Whether the swarm may have changed unseen. The absence of problems then means nothing. */
  isOutdated() {
    return Boolean(this.lost || this.leaderless() || (this.isLeaderSilent && this.alone === null));
  }

  /** The service that gets the requests for a URL of this one, because it runs and has a higher priority. */
  takerOf(service, url) {
    const place = (text) => text.replace(/^https?:\/\/([^/:]+)(:\d+)?/, "$1");
    const priority = (each) => Object.entries(each.Priorities).find(([own]) => place(own) === place(url))?.[1] ?? 0;
    return [...this.services.values()]
      .filter(
        (other) =>
          priority(other) > priority(service) &&
          other.Urls.some((own) => place(own) === place(url)) &&
          this.standing(other).counts.running,
      )
      .sort((one, other) => priority(other) - priority(one))[0];
  }

  isSilent(id) {
    return this.silent.has(id) || this.unreached.has(id);
  }

  kind(task) {
    if (task.state === "complete") return "done";
    if (["failed", "rejected", "orphaned", "shutdown", "remove"].includes(task.state)) return "failed";
    if (["shutdown", "remove"].includes(task.desired)) return "leaving";
    if (task.state === "running") return this.#seen(task.node) ? "running" : "leaving";
    return task.node ? "starting" : "waiting";
  }

  /** In a word. */
  stateOf(task) {
    if (this.kind(task) !== "leaving") return task.state;
    return this.#seen(task.node) ? "stopping" : "unreachable";
  }

  #seen(id) {
    return this.nodes.get(id)?.State !== "down" && !this.unreached.has(id);
  }

  taskName(task) {
    const service = this.services.get(task.service)?.Name ?? "task";
    // Tasks of a job have no slot to tell them apart.
    if (!task.slot && this.services.get(task.service)?.Mode === "replicated-job")
      return `${service}.${task.id.slice(0, 6)}`;
    return `${service}.${task.slot || this.nodes.get(task.node)?.Name || "?"}`;
  }

  tasksOf(index, id) {
    return [...(index.get(id) ?? [])].map((task) => this.tasks.get(task));
  }

  /** Whether a node, or a service with a task there, has these words in its name. */
  isNamed(node, words) {
    return (
      node.Name.toLowerCase().includes(words) ||
      this.tasksOf(this.ofNode, node.ID).some((task) =>
        this.services.get(task.service)?.Name.toLowerCase().includes(words),
      )
    );
  }

  /** Where a published port answers: on each node, or on the nodes of the service's tasks. */
  addressOf(service, [published, , protocol, mode]) {
    if (protocol !== "tcp") return null;
    const tasks = this.tasksOf(this.ofService, service.ID).filter((task) => this.kind(task) === "running");
    const places =
      mode === "host"
        ? tasks.map((task) => this.nodes.get(task.node))
        : [this.nodes.get(this.leader), ...this.nodes.values()];
    const address = places.find((node) => node?.State === "ready" && node.Addr)?.Addr;
    return address ? `http://${address.includes(":") ? `[${address}]` : address}:${published}/` : null;
  }

  /** Services in the order of their names. */
  rank(id) {
    this.ranks ??= new Map(
      [...this.services.values()]
        .sort((one, other) => byName(one.Name, other.Name))
        .map((service, at) => [service.ID, at]),
    );
    return this.ranks.get(id) ?? -1;
  }

  /** How a service stands: how many tasks of it run and shall, and why others don't. */
  standing(service) {
    if (!this.standings.has(service.ID)) this.standings.set(service.ID, this.#standing(service));
    return this.standings.get(service.ID);
  }

  #standing(service) {
    const counts = Object.fromEntries(Object.keys(KINDS).map((kind) => [kind, 0]));
    const reasons = new Map();
    let [since, wanted] = [Infinity, 0];
    for (const task of this.tasksOf(this.ofService, service.ID)) {
      const kind = this.kind(task);
      counts[kind] += 1;
      if (task.desired === "running" || task.desired === "complete") wanted += 1;
      if (kind === "waiting" || kind === "starting" || kind === "failed") {
        since = Math.min(since, task.since);
        if (task.reason) reasons.set(task.reason, (reasons.get(task.reason) ?? 0) + 1);
      }
    }
    if (service.Stopped) {
      const words = counts.running + counts.leaving ? "Stopping" : "Stopped";
      return { counts, wanted: 0, short: 0, reason: "", since, over: true, words };
    }
    if (service.Mode === "replicated") wanted = service.Replicas;
    const hasRuns = service.Scheduled || service.Mode.endsWith("-job");
    const over =
      ["completed", "failed"].includes(service.RunState) || (service.Scheduled && service.RunState === "none");
    if (hasRuns) wanted = counts.running + counts.starting + counts.waiting;
    else wanted = Math.max(0, wanted - service.RunCompleted);
    const short = over ? 0 : hasRuns ? counts.waiting : Math.max(0, wanted - counts.running);
    const [reason = ""] = [...reasons].sort((one, other) => other[1] - one[1])[0] ?? [];
    const done = service.RunCompleted ? `, ${service.RunCompleted} completed` : "";
    const words = over
      ? ENDS[service.RunState][Number(service.Scheduled)]
      : `${counts.running} of ${wanted} tasks running${done}`;
    return { counts, wanted, short, reason, since, over, words };
  }

  /** What a person should know first: what the managers find wrong, then what is on its way. */
  troubles() {
    const found = this.problems.map(readProblem);
    // One problem stands for all failed backups of the site, unless a service has its own.
    const failed = (this.status?.FailedData ?? [])
      .map((slot) => slot.replace(/\.\d+$/, ""))
      .filter((name) => !this.wrong.some((each) => each.Name === name && each.Key.startsWith("backup/")));
    const ofSite =
      found.find(({ key }) => key === "site-backup/data") ?? found.find(({ key }) => key === "site-backup");
    if (ofSite) ofSite.services = failed;
    const unprotected = found.find(({ key }) => key === "unprotected-data");
    if (unprotected) unprotected.services = this.status?.Exposed ?? [];
    for (const { About: about, What: what, Cure: cure, Services: services } of this.status?.Warnings ?? []) {
      const text = about === "backup" ? what[0].toUpperCase() + what.slice(1) : what;
      found.push({ tone: "warn", about, text, cure, services, href: about === "backup" ? "#/volumes" : null });
    }
    const told = new Set(this.wrong.map((trouble) => trouble.ID));
    for (const service of this.services.values()) {
      if (told.has(service.ID)) continue;
      const { words, short, reason } = this.standing(service);
      const update = updateOf(service);
      if (!update && !short) continue;
      const text = `${service.Name}: ${update ? update.words : words}`;
      found.push({ tone: "busy", text, why: reason, id: service.ID, href: `#/service/${service.ID}` });
    }
    return found;
  }

  /** What the managers find wrong with a service, without its name; null if all is well. */
  troubleOf(service) {
    const trouble = this.wrong.find((each) => each.ID === service.ID);
    const named = trouble && [`${service.Name}: `, `${service.Name} `].find((start) => trouble.What.startsWith(start));
    return trouble ? { ...trouble, What: trouble.What.slice(named?.length ?? 0) } : null;
  }

  /** What a node's host uses, whoever uses it; null while it does not tell. */
  use(id) {
    return this.nodes.get(id)?.State === "ready" ? (this.readings.get(id) ?? null) : null;
  }

  /** What the tasks on a node reserve. */
  reserved(id) {
    let [cpus, memory] = [0, 0];
    for (const task of this.tasksOf(this.ofNode, id)) {
      const service = this.services.get(task.service);
      if (!service || this.kind(task) === "failed" || this.kind(task) === "done") continue;
      cpus += service.NanoCPUs;
      memory += service.MemoryBytes;
    }
    return { cpus, memory };
  }
}

/** `nodes` and `services` by their tasks, too; `objects` are those that changed themselves; `uses`: what nodes use. */
export const nothing = () => ({
  nodes: new Set(),
  services: new Set(),
  objects: new Set(),
  uses: new Set(),
  all: false,
});

/** How far an update or a rollback is, in words and as a part of 1; null when there is none. */
export function updateOf({ UpdateState: state, UpdateDone: done, UpdateOf: of, CanaryTasks: canary, Stopped }) {
  if (Stopped) return null;
  if (canary && !state.endsWith("paused")) return { words: "canary waiting for promotion", done, of, paused: false };
  const words = UPDATES[state];
  if (!words) return null;
  const far = of
    ? `${state.endsWith("paused") ? " at" : ","} ${done} of ${of} tasks${state.endsWith("paused") ? "" : " done"}`
    : "";
  return { words: words + far, done, of, paused: state.endsWith("paused") };
}

function readProblem({
  Key: key,
  About: about,
  Kind: kind,
  ID: id,
  What: text,
  Why: why,
  Cure: cure,
  Severity,
  Since: since,
  Revision: revision,
  Consequences = [],
}) {
  return {
    tone: Severity === "warning" ? "warn" : "bad",
    key,
    about,
    text,
    why,
    cure,
    id,
    since,
    revision,
    href: kind ? `#/${kind}/${id}` : about === "backup" ? "#/volumes" : null,
    consequences: Consequences.map((each) => ({ ...readProblem(each), cure: "", since: "" })),
  };
}

function readTask([id, service, node, slot, state, desired, since, reason]) {
  return { id, service, node, slot, state, desired, since, reason };
}
