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

const printed = (lines) =>
  el(
    "pre.plan",
    { tabindex: 0, role: "region", "aria-label": "Output" },
    lines.map((line) => el(line.startsWith("warning:") ? "div.warning" : "div", null, line)),
  );

export const dismiss = (stack) => report(stack, null);

const reportFailure = (stack, text, error) => report(stack, { tone: "bad", text, lines: error.message.split("\n") });

/** Call `run()`, and show the lines that it returns. Returns whether it has succeeded. */
export async function carryOut(stack, [running, done, failed], run) {
  try {
    report(stack, { tone: "busy", text: running });
    report(stack, { tone: "good", text: done, lines: await run() });
    return true;
  } catch (error) {
    // The server carries a change to its end without the browser.
    reportFailure(stack, error.status ? failed : "The connection was lost. The stack's page has the result.", error);
    return false;
  }
}

/** Show the lines of `plan()`, and after the user's consent call `run()` with that plan. Returns whether that has succeeded.
 * `needsChanges`: there is nothing to confirm if the plan is empty. `words`: for `carryOut`. */
export async function planned(stack, { title, verb, note, plan, run, needsChanges = false, words }) {
  const page = location.hash;
  report(stack, { tone: "busy", text: "Making the plan…" });
  const made = await plan().catch((error) => reportFailure(stack, words.at(-1), error));
  if (!made) return false;
  const lines = made.Lines.filter((line) => !line.startsWith("dry run:"));
  if (needsChanges && lines.at(-1) === "nothing would change") {
    report(stack, { tone: "good", text: "Nothing would change.", lines: lines.slice(0, -1) });
    return false;
  }
  dismiss(stack);
  if (location.hash !== page || !(await sure(title, [printed(lines), note && el("p", null, note)], verb))) return false;
  return carryOut(stack, words, () => run(made));
}

/** The state or the output of the last command. `stack`: a name, or a function that returns it. */
export function outcome(stack, changed = () => {}) {
  const name = typeof stack === "function" ? stack : () => stack;
  const element = el("div", { role: "status", click: ({ target }) => target.matches("button") && dismiss(name()) });
  function draw() {
    const { tone, text, lines } = last.get(name()) ?? {};
    fill(
      element,
      tone &&
        el(
          `div.note.outcome.${tone}`,
          null,
          el("div.row", null, el("b", null, text), tone !== "busy" && el("button", { type: "button" }, "Dismiss")),
          lines && printed(lines),
        ),
    );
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
