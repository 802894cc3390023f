// Commands that change a stack: their plan, the question, and their output.

import { sure } from "./dialogs.js";
import { el, fill } from "./dom.js";

/** By stack, the last command. A command outlasts the tab on which it began, so that its user can watch the logs. */
const last = new Map();
const watchers = new Set();

function report(stack, state) {
  last.set(stack, state);
  for (const watcher of watchers) watcher();
}

const printed = (lines) => el("pre.plan", { tabindex: 0, role: "region", "aria-label": "Output" }, lines.map((line) => el(line.startsWith("warning:") ? "div.warning" : "div", null, line)));

/** Show the lines of `plan()`, and after the user's consent call `run()` with their digest. Returns whether that has succeeded.
 * `needsChanges`: there is nothing to confirm if the plan is empty. */
export async function planned(stack, { title, verb, note, plan, run, needsChanges = false, words: [running, done, failed] }) {
  const page = location.hash;
  let hasBegun = false;
  try {
    report(stack, { tone: "busy", text: "Making the plan…" });
    const { Lines, Digest } = await plan();
    const lines = Lines.filter((line) => !line.startsWith("dry run:"));
    if (needsChanges && lines.at(-1) === "nothing would change") {
      report(stack, { tone: "good", text: "Nothing would change.", lines: lines.slice(0, -1) });
      return false;
    }
    report(stack, null);
    if (location.hash !== page) return false;
    if (!await sure(title, [printed(lines), note && el("p", null, note)].filter(Boolean), verb)) return false;
    report(stack, { tone: "busy", text: running });
    hasBegun = true;
    report(stack, { tone: "good", text: done, lines: await run(Digest) });
    return true;
  } catch (error) {
    const isLost = hasBegun && !error.status; // the server carries a change to its end without the browser
    report(stack, { tone: "bad", text: isLost ? "The connection was lost. The tab Deployments has the result." : failed, lines: error.message.split("\n") });
    return false;
  }
}

/** The state or the output of the last command. `stack`: a name, or a function that returns it. */
export function outcome(stack, changed = () => {}) {
  const name = typeof stack === "function" ? stack : () => stack;
  const element = el("div", { role: "status", click: ({ target }) => target.matches("button") && report(name(), null) });
  function draw() {
    const { tone, text, lines } = last.get(name()) ?? {};
    fill(element, tone && el(`div.note.outcome.${tone}`, null,
      el("div.row", null, el("b", null, text), tone !== "busy" && el("button", { type: "button" }, "Dismiss")), lines && printed(lines)));
    requestAnimationFrame(() => element.querySelector("pre")?.scrollTo(0, 1e6)); // the result follows warnings and progress
  }
  function watcher() {
    draw();
    element.scrollIntoView({ block: "nearest" });
    changed();
  }
  watchers.add(watcher);
  draw();
  return { element, close: () => watchers.delete(watcher) };
}
