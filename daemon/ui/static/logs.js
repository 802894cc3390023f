// The output of a container, a task or a service, as it comes.

import { objects, pieces } from "./api.js";
import { dateTime, el, seconds } from "./dom.js";
import { whileVisible } from "./streams.js";

const LINES_MAX = 2000;
const ESCAPES = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])/g;

/** Streams of output in frames: a byte for the stream, three of nothing, four for the length. */
export class Frames {
  constructor() {
    this.rest = new Uint8Array();
  }

  /** [stream, bytes] of each whole frame. */
  take(piece) {
    const data = new Uint8Array(this.rest.length + piece.length);
    data.set(this.rest);
    data.set(piece, this.rest.length);
    const view = new DataView(data.buffer);
    const found = [];
    let at = 0;
    while (at + 8 <= data.length && at + 8 + view.getUint32(at + 4) <= data.length) {
      const end = at + 8 + view.getUint32(at + 4);
      found.push([data[at], data.subarray(at + 8, end)]);
      at = end;
    }
    this.rest = data.subarray(at);
    return found;
  }
}

const STAMP = /^(\d{4}-\d\d-\d\dT[\d:.]+Z) ?/;

/** The parts of a line: its time in text that sorts, who wrote it, and the words. `whose`: see `logs`. */
export function parts(line, whose = null) {
  const [whole, time = ""] = STAMP.exec(line) ?? [""];
  const rest = line.slice(whole.length);
  if (!whose) return { time, who: "", words: rest };
  const space = rest.indexOf(" ");
  return { time, who: whose(space < 0 ? rest : rest.slice(0, space)), words: space < 0 ? "" : rest.slice(space + 1) };
}

/** A pane with a search field and a button to download. `controls`: elements `before` and `after` the field. */
export function logPane(name, controls = {}) {
  const pane = el("pre.log", { role: "log", tabindex: 0, "aria-label": "Log", "aria-live": "off" });
  const search = el("input", { type: "search", placeholder: "Search", "aria-label": "Search the log", input: () => {
    for (const line of pane.children) line.hidden = !isWanted(line);
  } });
  const save = el("button", { type: "button", click: () => {
    const text = [...pane.children].filter((line) => !line.hidden).map((line) => line.dataset.text ?? "").join("\n");
    const link = el("a", { href: URL.createObjectURL(new Blob([text, "\n"], { type: "text/plain" })), download: `${name.slice(0, 12)}.log` });
    link.click();
    URL.revokeObjectURL(link.href);
  } }, "Download");
  const stop = new AbortController();
  // Notes have no text to download, and a search must not hide that logs are missing.
  const isWanted = (line) => !line.dataset.text || line.textContent.toLowerCase().includes(search.value.trim().toLowerCase());

  function add(lines) {
    const atEnd = pane.scrollHeight - pane.scrollTop - pane.clientHeight < 40;
    for (const { time, who, words, stderr } of lines) {
      const clean = words.replace(ESCAPES, "");
      const made = el(stderr ? "div.err" : "div", { "data-time": time, "data-text": [time, who, clean].filter(Boolean).join(" ") },
        time && el("time", { title: time }, dateTime(seconds(time))), who && el("span.who", null, who), clean || " ");
      made.hidden = !isWanted(made);
      let before = null; // lines of several tasks come task by task
      for (let other = pane.lastChild; time && other?.dataset.time > time; other = other.previousSibling) before = other;
      pane.insertBefore(made, before);
    }
    while (pane.childElementCount > LINES_MAX) pane.firstChild.remove();
    if (atEnd) pane.scrollTop = pane.scrollHeight;
  }

  const note = (text, kind = "quiet") => pane.append(el(`div.${kind}`, null, text));
  const run = (work) => work.catch((error) => error.name !== "AbortError" && note(error.message, "err"));
  return { add, note, run, search, clear: () => pane.replaceChildren(), signal: stop.signal, close: () => stop.abort(),
    element: el("div", null, el("div.row", null, controls.before, search, controls.after, save), pane) };
}

const follow = (pane, path, options) => whileVisible((signal) => read(pane, path, signal, options), pane.signal);

async function read(pane, path, signal, { framed = true, whose = null } = {}) {
  pane.clear();
  const [frames, decoder] = [new Frames(), new TextDecoder()];
  const add = (text, stream) => pane.add(text.replace(/\r?\n$/, "").split("\n").map((line) => ({ ...parts(line, whose), stderr: stream === 2 })));
  const query = { follow: 1, stdout: 1, stderr: 1, tail: 200, timestamps: 1, ...(whose ? { details: 1 } : {}) };
  for await (const piece of pieces(`/api/${path}`, query, signal)) {
    if (framed) for (const [stream, data] of frames.take(piece)) add(decoder.decode(data), stream);
    else add(decoder.decode(piece, { stream: true }), 1);
  }
  pane.note("The log has ended.");
}

/** `framed`: the container has no terminal. `whose`: words for the details before each line, where a service tells them. */
export function logs(path, options) {
  const pane = logPane(path.split("/")[1]);
  pane.run(follow(pane, path, options));
  return pane;
}

/** A time in RFC 3339 with all digits of its fraction, so that it sorts as text. */
export const sortable = (time) => time.replace(/(?:\.(\d*))?Z$/, (_, fraction = "") => `.${fraction.padEnd(9, "0")}Z`);

/** The last lines that `GET /swarm/logs/search` finds, and `notes` on those that are missing. */
export async function searchKept(query, signal) {
  const last = (lines) => lines.sort((one, other) => (one.time < other.time ? -1 : Number(one.time > other.time))).slice(-LINES_MAX);
  let [lines, outdated] = [[], false];
  const notes = [];
  for await (const messages of objects("/api/swarm/logs/search", query, signal)) {
    for (const { Node, Task, TaskID, Lines = [], Missing, Outdated } of messages) {
      outdated ||= Boolean(Outdated);
      if (Missing) notes.push(`The logs of ${Node} are missing: ${Missing}.`);
      lines.push(...Lines.map((line) => ({ time: sortable(line.Time), who: query.task ? "" : Task, node: Node, taskId: TaskID, words: line.Text, stderr: line.Stderr })));
    }
    if (lines.length > 2 * LINES_MAX) lines = last(lines);
  }
  if (lines.length >= LINES_MAX) notes.unshift("These are the last lines. shoal logs --since prints all.");
  return { lines: last(lines), notes, outdated };
}

/** The last lines of an ended `task`, or of the tasks of `services`. `path`: the log for a node that cannot search. */
export function keptLogs(query, path = "") {
  const pane = logPane(query.task ?? query.services);
  async function load() {
    const { lines, notes, outdated } = await searchKept({ ...query, tail: query.task ? LINES_MAX : 200 }, pane.signal);
    if (outdated && path) return follow(pane, path);
    pane.add(lines);
    if (!lines.length && !notes.length) pane.note("Nothing was printed, or the log is no longer kept.");
    return notes.forEach((text) => pane.note(text));
  }
  pane.run(load());
  return pane;
}
