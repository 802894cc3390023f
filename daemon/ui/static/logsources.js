// Where the log viewer gets its lines (logtext.js). A source has:
// - `earlier(words, signal, most)`: the last `lines` that match, and `notes` on those that are missing;
// - `follow(signal)`, unless nothing runs: yields the same for the last lines, and then for new ones;
// - `hasEnded(signal)`, with `follow`: whether no more lines can come.

import { get, objects, pieces } from "./api.js";
import { Frames, isLastPart, Joiner, matches, millisecondsOf, patternOf, stamped, visibleText } from "./logtext.js";
import { shortName } from "./stackstate.js";

export const LINES_MAX = 2000;
const FEED_WAIT_MS = 100;
const [TAIL_OF_STACK, TAIL_MIN, TAIL_MAX] = [1000, 20, 200];

const lastOf = (lines, most) => lines.sort((one, other) => one.time - other.time).slice(-most);

/** What the nodes have of present and removed tasks. `selection`: for `GET /swarm/logs/search`. */
export function keptLog(selection, nameOf = (task, node) => `${task}@${node}`) {
  async function earlier(words, signal, most = LINES_MAX) {
    const tail = most === Infinity ? {} : { tail: selection.task ? most : TAIL_MAX };
    const limit = words ? { grep: patternOf(words) } : tail;
    let lines = [];
    const notes = [];
    for await (const messages of objects("/api/swarm/logs/search", { ...selection, ...limit }, signal)) {
      for (const { Node: node, Task: name, TaskID: task, Lines = [], Missing } of messages) {
        if (Missing) notes.push(`The logs of ${node} are missing: ${Missing}.`);
        const who = selection.task ? "" : nameOf(name ?? "", node);
        for (const { Time, Text, Stderr } of Lines)
          lines.push({ stamp: Time, time: millisecondsOf(Time), task, who, text: Text, stderr: Stderr });
      }
      if (lines.length > 2 * most) lines = lastOf(lines, most);
    }
    return { lines: lastOf(lines, most), notes };
  }
  return { earlier };
}

/** The services with these `ids`. `selection`: see `keptLog`. The names of lines leave out that of the `stack`. */
export function servicesLog(model, ids, selection, stack = "") {
  const nameOf = (task, node) => `${shortName(stack, task)}@${node}`;
  const serviceName = (id) => model.services.get(id)?.Name ?? "removed";

  function linesOf(joiner, { ServiceID, TaskID: task, NodeID, Lines = [] }) {
    const slot = model.tasks.get(task)?.slot;
    const who = nameOf(`${serviceName(ServiceID)}${slot ? `.${slot}` : ""}`, model.nodes.get(NodeID)?.Name ?? "?");
    return Lines.flatMap(({ Time, Data, Stderr: stderr }) => {
      const [stream, time] = [`${task} ${stderr}`, Time / 1e6];
      const data = Uint8Array.from(atob(Data), (letter) => letter.charCodeAt(0));
      const part = { stamp: new Date(time).toISOString(), time, task, who, text: joiner.decode(stream, data), stderr };
      return joiner.take(stream, part, isLastPart(data));
    });
  }

  async function* follow(signal) {
    while (!model.whole) {
      // the lines get their names from the feed, which a tab also has to open again
      await new Promise((go) => setTimeout(go, FEED_WAIT_MS));
      signal.throwIfAborted();
    }
    const tail = Math.min(TAIL_MAX, Math.max(TAIL_MIN, Math.floor(TAIL_OF_STACK / ids.length)));
    const joiner = new Joiner();
    for await (const batches of objects(
      "/api/swarm/logs",
      { services: ids.join(","), follow: 1, stdout: 1, stderr: 1, tail },
      signal,
    )) {
      yield {
        lines: batches.flatMap((batch) => linesOf(joiner, batch)),
        notes: batches
          .filter((batch) => batch.Error)
          .map((batch) => `The log of ${serviceName(batch.ServiceID)} is incomplete: ${batch.Error}`),
      };
    }
  }

  return { ...keptLog(selection, nameOf), follow: ids.length ? follow : null, hasEnded: () => false };
}

/** Reads a log endpoint of Docker's API. With a terminal (`tty`), its entries have no frames. */
async function* readEntries(path, { tty, task = "" }, query, signal) {
  const [frames, joiner] = [new Frames(), new Joiner()];
  const lineOf = (entry, stream) => ({ ...stamped(entry), task, who: "", stderr: stream >= 2 });
  const ofFrames = (piece) =>
    frames.take(piece).flatMap(([stream, data]) => joiner.take(stream, lineOf(joiner.decode(stream, data), stream)));
  const ofTerminal = (piece) =>
    joiner
      .decode(1, piece)
      .split(/(?<=\n)/)
      .filter(Boolean)
      .flatMap((text) => joiner.take(1, { text }))
      .map(({ text }) => lineOf(text, 1));
  for await (const piece of pieces(`/api/${path}/logs`, { stdout: 1, stderr: 1, timestamps: 1, ...query }, signal)) {
    yield { lines: tty ? ofTerminal(piece) : ofFrames(piece), notes: [] };
  }
  yield { lines: joiner.rest().map((line) => (tty ? lineOf(line.text, 1) : line)), notes: [] };
}

/** A task that has not ended, as `GET /tasks` has it. */
export function taskLog(model, { ID: task, NodeID: node = "", Spec }) {
  return {
    ...keptLog({ task, node }),
    follow: (signal) =>
      readEntries(`tasks/${task}`, { tty: Spec.ContainerSpec?.TTY, task }, { follow: 1, tail: TAIL_MAX }, signal),
    hasEnded: () =>
      model.whole &&
      !model.isOutdated() &&
      !["running", "starting", "waiting"].includes(model.tasks.has(task) && model.kind(model.tasks.get(task))),
  };
}

/** A container of this host, as its inspection has it. The engine cannot search, so the page reads the whole log for that. */
export function containerLog({ Id: id, Config: { Tty: tty } }) {
  const path = `containers/${id}`;
  async function earlier(words, signal, most = LINES_MAX) {
    const found = [];
    for await (const { lines } of readEntries(path, { tty }, {}, signal)) {
      for (const line of lines) if (matches(visibleText(line.text), words)) found.push(line);
      found.splice(0, found.length - most);
    }
    return { lines: found, notes: [] };
  }
  return {
    earlier,
    follow: (signal) => readEntries(path, { tty }, { follow: 1, tail: TAIL_MAX }, signal),
    hasEnded: async (signal) => !(await get(`${path}/json`, {}, signal)).State.Running,
  };
}
