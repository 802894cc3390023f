// From the bytes of a log to its lines, and which of them a search matches. No elements here.
// A line has its `stamp` in RFC 3339, that `time` in milliseconds, its `task`, `who` has written it, its `text`, and `stderr`.

const CONTROL = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~])|[\x00-\x08\x0a-\x1f\x7f-\x9f]/g;
const STAMP = /^(\d{4}-\d\d-\d\dT[\d:.]+Z) ?/;
/** A program that prints no newline must not fill the memory, nor stay unseen. */
const LINE_CHARACTERS_MAX = 256 * 1024;

/** What is shown and searched. The nodes have the same rule in `api/wire/loglines.py`. */
export const visibleText = (text) =>
  text
    .split("\r")
    .map((part) => part.replace(CONTROL, ""))
    .filter(Boolean)
    .join(" ");

export const matches = (text, words) => text.toLowerCase().includes(words.toLowerCase());

/** `matches` as a regular expression for the nodes. */
export const patternOf = (words) => `(?i)${words.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}`;

/** Unlike `Date.parse`, it keeps the microseconds. */
export const millisecondsOf = (stamp) =>
  Date.parse(stamp.replace(/\.\d*/, "")) + 1000 * Number(/\.\d+/.exec(stamp)?.[0] ?? 0) || 0;

/** An entry of Docker's log endpoints begins with its time. */
export function stamped(entry) {
  const [whole, stamp = ""] = STAMP.exec(entry) ?? [""];
  return { stamp, time: millisecondsOf(stamp), text: entry.slice(whole.length) };
}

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

/** The engine logs a long line in parts of 16 KiB, less a character that would be divided. So a shorter part is the end
 * of its line, with a newline or without. */
export const isLastPart = (bytes) => bytes.length < 16 * 1024 - 4;

/** Joins the parts in which a long line is logged. */
export class Joiner {
  #begun = new Map();
  #decoders = new Map();

  /** A character may be divided between two pieces of one `stream`. */
  decode(stream, bytes) {
    if (!this.#decoders.has(stream)) this.#decoders.set(stream, new TextDecoder());
    return this.#decoders.get(stream).decode(bytes, { stream: true });
  }

  /** The line that this part completes, if any, in a list. */
  take(stream, part, isLast = false) {
    const first = this.#begun.get(stream);
    const line = first ? { ...first, text: first.text + part.text } : part;
    this.#begun.delete(stream);
    if (isLast || line.text.endsWith("\n") || line.text.length >= LINE_CHARACTERS_MAX) return [line];
    this.#begun.set(stream, line);
    return [];
  }

  /** Last lines that have no newline. */
  rest() {
    return [...this.#begun.values()];
  }
}
