// The lines of a log on the screen, in the order of their times.

import { el } from "./dom.js";
import { dateTime } from "./format.js";
import { LINES_MAX } from "./logsources.js";
import { matches } from "./logtext.js";

export function logPane() {
  const element = el("pre.log", { role: "log", tabindex: 0, "aria-label": "Log", "aria-live": "off" });
  const lines = new WeakMap(); // by element. Notes have none, so no filter hides that logs are missing.
  let words = "";

  function insert(line) {
    const { stamp, time, who, text, stderr } = line;
    const row = el(
      stderr ? "div.err" : "div",
      { hidden: !matches(text, words) },
      stamp && el("time", { title: stamp }, dateTime(time / 1000)),
      who && el("span.who", null, who),
      text || " ",
    );
    lines.set(row, line);
    let next = null; // lines of several tasks come task by task
    for (let other = element.lastChild; time && lines.get(other)?.time > time; other = other.previousSibling)
      next = other;
    element.insertBefore(row, next);
  }

  return {
    element,
    clear: () => element.replaceChildren(),
    add(added, notes) {
      const atEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 40;
      for (const line of added) insert(line);
      element.append(...notes.map((text) => el("div.quiet", null, text)));
      while (element.childElementCount > LINES_MAX + notes.length) element.firstChild.remove();
      if (atEnd) element.scrollTop = element.scrollHeight;
    },
    filter(wanted) {
      words = wanted;
      for (const row of element.children) row.hidden = lines.has(row) && !matches(lines.get(row).text, words);
    },
  };
}
