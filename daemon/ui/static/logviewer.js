// The log of a stack, a service, a task or a container: it follows, searches, and connects again.

import { el } from "./dom.js";
import { plural } from "./format.js";
import { doing } from "./forms.js";
import { logPane } from "./logpane.js";
import { LINES_MAX } from "./logsources.js";
import { matches, visibleText } from "./logtext.js";
import { whileVisible } from "./streams.js";

const AGAIN_MS = 3000;
/** A search starts a process on each node, so it waits for a pause in the typing. */
const TYPING_MS = 600;
/** JSON rounds a time in nanoseconds. */
const SAME_TIME_MS = 0.001;

const visible = (lines) => lines.map((line) => ({ ...line, text: visibleText(line.text) }));
/** The daemon's refusal stays, as for a log driver that cannot be read. */
const isLasting = ({ status }) => (status >= 400 && status < 500) || status === 501;

/** `show` gives it a source (logsources.js). `name` is for the downloaded file, and `controls` come before the search field. */
export function logViewer(name, controls = null) {
  const [pane, state] = [logPane(), el("p.quiet.logstate", { role: "status" })];
  let [source, stop, timer] = [null, null, 0];
  const search = el("input", {
    type: "search",
    placeholder: "Search",
    "aria-label": "Search the log",
    keydown: (event) => event.key === "Enter" && start(),
    input() {
      pane.filter(search.value.trim());
      clearTimeout(timer);
      timer = setTimeout(start, TYPING_MS);
    },
  });

  const saving = el("button", { type: "button", click: () => doing(saving, download) }, "Download");

  /** All lines that match the search, not only those on the screen. */
  async function download() {
    if (!source) return;
    const { lines, notes } = await source.earlier(search.value.trim(), undefined, Infinity);
    const rows = visible(lines).map(({ stamp, who, text }) => [stamp, who, text].filter(Boolean).join(" "));
    const file = new Blob(
      [...notes, ...rows].map((row) => `${row}\n`),
      { type: "text/plain" },
    );
    const link = el("a", { href: URL.createObjectURL(file), download: `${name}.log` });
    link.click();
    URL.revokeObjectURL(link.href);
  }

  /** Returns the time of each task's last line, after which new lines go on. */
  async function showEarlier(words, signal) {
    state.textContent = words ? "Searching…" : "";
    const { lines, notes } = await source.earlier(words, signal);
    signal.throwIfAborted();
    pane.clear();
    pane.add(visible(lines), notes);
    if (lines.length >= LINES_MAX) state.textContent = `These are the last ${plural(LINES_MAX, "line")}.`;
    else if (lines.length) state.textContent = "";
    else state.textContent = words ? "No earlier line matches." : "Nothing was printed, or the log is no longer kept.";
    return new Map(lines.map((line) => [line.task, line.time]));
  }

  async function showNew(words, earlier, signal) {
    let isFirst = !earlier;
    for await (const { lines, notes } of source.follow(signal)) {
      const last = await earlier;
      signal.throwIfAborted();
      if (isFirst) {
        // until now, the lines of a broken connection could still be read
        pane.clear();
        [isFirst, state.textContent] = [false, ""];
      }
      const isNew = (line) => !last?.has(line.task) || line.time > last.get(line.task) + SAME_TIME_MS;
      // Other lines would push the matches out of the pane.
      pane.add(
        visible(lines).filter((line) => isNew(line) && matches(line.text, words)),
        notes,
      );
    }
    if (!(await source.hasEnded(signal))) throw new Error("the connection was closed");
    state.textContent ||= "The log has ended.";
  }

  function read(signal) {
    const words = search.value.trim();
    const earlier = words || !source.follow ? showEarlier(words, signal) : null;
    return Promise.all([earlier, source.follow && showNew(words, earlier, signal)]);
  }

  function start() {
    close();
    if (!source) return;
    stop = new AbortController();
    const { signal } = stop;
    whileVisible(read, signal).catch((error) => {
      if (signal.aborted) return;
      close();
      state.textContent = isLasting(error) ? error.message : `Connecting again: ${error.message}`;
      if (!isLasting(error)) timer = setTimeout(start, AGAIN_MS);
    });
  }

  function close() {
    stop?.abort();
    clearTimeout(timer);
  }

  return {
    element: el("div", null, el("div.row", null, controls, search, saving), state, pane.element),
    show(next) {
      source = next;
      pane.clear();
      start();
    },
    close() {
      source = null;
      close();
    },
  };
}
