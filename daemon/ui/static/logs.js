// The output of a container, a task or a service, as it comes.

import { pieces } from "./api.js";
import { el } from "./dom.js";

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

/** `framed`: the container has no terminal. `whose`: words for the details before each line, where a service tells them. */
export function logs(path, { framed = true, whose = null } = {}) {
  const pane = el("pre.log", { role: "log", tabindex: 0, "aria-label": "Log", "aria-live": "off" });
  const search = el("input", { type: "search", placeholder: "Search", "aria-label": "Search the log", input: () => {
    for (const line of pane.children) line.hidden = !isWanted(line);
  } });
  const save = el("button", { type: "button", click: () => {
    const text = [...pane.children].filter((line) => !line.hidden).map((line) => line.dataset.text ?? "").join("\n");
    const link = el("a", { href: URL.createObjectURL(new Blob([text, "\n"], { type: "text/plain" })), download: `${path.split("/")[1].slice(0, 12)}.log` });
    link.click();
    URL.revokeObjectURL(link.href);
  } }, "Download");
  const stop = new AbortController();
  const decoder = new TextDecoder();
  const isWanted = (line) => line.textContent.toLowerCase().includes(search.value.trim().toLowerCase());

  function add(text, stream) {
    const atEnd = pane.scrollHeight - pane.scrollTop - pane.clientHeight < 40;
    for (const line of text.replace(/\r?\n$/, "").split("\n")) {
      const { time, who, words } = parts(line, whose);
      const clean = words.replace(ESCAPES, "");
      const made = el(stream === 2 ? "div.err" : "div", { "data-time": time, "data-text": [time, who, clean].filter(Boolean).join(" ") },
        time && el("time", { title: new Date(time).toLocaleString("en-GB") }, new Date(time).toLocaleTimeString("en-GB")),
        who && el("span.who", null, who), clean || " ");
      made.hidden = !isWanted(made);
      let before = null; // lines of several tasks come task by task
      for (let other = pane.lastChild; time && other?.dataset.time > time; other = other.previousSibling) before = other;
      pane.insertBefore(made, before);
    }
    while (pane.childElementCount > LINES_MAX) pane.firstChild.remove();
    if (atEnd) pane.scrollTop = pane.scrollHeight;
  }

  async function follow() {
    const frames = new Frames();
    const query = { follow: 1, stdout: 1, stderr: 1, tail: 200, timestamps: 1, ...(whose ? { details: 1 } : {}) };
    for await (const piece of pieces(`/api/${path}`, query, stop.signal)) {
      if (framed) for (const [stream, data] of frames.take(piece)) add(decoder.decode(data), stream);
      else add(decoder.decode(piece, { stream: true }), 1);
    }
    pane.append(el("div.quiet", null, "The log has ended."));
  }
  follow().catch((error) => error.name !== "AbortError" && pane.append(el("div.err", null, error.message)));
  return { element: el("div", null, el("div.row", null, search, save), pane), close: () => stop.abort() };
}
