// Commands that change a stack: their plan, the question, and their output.

import { get } from "./api.js";
import { confirmed } from "./dialogs.js";
import { el, fill } from "./dom.js";
import { stackLink } from "./stackstate.js";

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

/** Call `run()`, and show the lines that it returns. Returns whether it has succeeded.
 * `holds(services)`: whether the words of its success are still true of the stack. */
export async function carryOut(stack, [running, done, failed], run, holds = null) {
  try {
    report(stack, { tone: "busy", text: running });
    report(stack, { tone: "good", text: done, lines: await run(), holds });
    return true;
  } catch (error) {
    // The server carries a change to its end without the browser.
    reportFailure(stack, error.status ? failed : "The connection was lost. The stack's page has the result.", error);
    return false;
  }
}

/** What a command's user must have seen of the services. Counts and scheduled runs change by themselves. */
async function readServices(stack) {
  const found = await get("services", { filters: JSON.stringify({ label: [`com.docker.stack.namespace=${stack}`] }) });
  return found
    .map(({ ID, Spec, StoppedAt }) =>
      JSON.stringify([ID, Spec.Labels, Spec.EndpointSpec, Spec.TaskTemplate.ContainerSpec, Boolean(StoppedAt)]),
    )
    .sort();
}

/** Show the lines of `plan()`, and after the user's consent call `run()` with that plan, which the command checks again
 * under the stack's lock. Returns whether that has succeeded. `note`: a sentence, or a function that reads it.
 * `needsChanges`: there is nothing to confirm if the plan is empty. `words`, `holds`: for `carryOut`. */
export async function planned(stack, { title, verb, note, plan, run, needsChanges = false, words, holds }) {
  const page = location.hash;
  let made = null;
  async function read() {
    const sentence = typeof note === "function" ? await note() : note;
    return { shown: [sentence, await readServices(stack)], sentence };
  }
  async function ask({ sentence }, sure) {
    made = await plan();
    const lines = made.Lines.filter((line) => !line.startsWith("dry run:"));
    if (needsChanges && lines.at(-1) === "nothing would change") {
      report(stack, { tone: "good", text: "Nothing would change.", lines: lines.slice(0, -1) });
      return false;
    }
    dismiss(stack);
    return location.hash === page && sure(title, [printed(lines), sentence && el("p", null, sentence)], verb);
  }
  report(stack, { tone: "busy", text: "Making the plan…" });
  try {
    return await confirmed(stack, { read, ask, act: () => carryOut(stack, words, () => run(made), holds) });
  } catch (error) {
    reportFailure(stack, words.at(-1), error);
    return false;
  }
}

/** The state or the output of the last command. `stack`: a name, or a function that returns it. `services()`: those
 * of the stack, on its own page. Elsewhere, a failure links to that page if `exists()`. */
export function outcome(stack, { changed = () => {}, services = null, exists = () => false } = {}) {
  const name = typeof stack === "function" ? stack : () => stack;
  const element = el("div", { role: "status", click: ({ target }) => target.matches("button") && dismiss(name()) });
  function draw() {
    const { tone, text, lines, holds } = last.get(name()) ?? {};
    fill(
      element,
      tone &&
        (!holds || !services || holds(services())) &&
        el(
          `div.note.outcome.${tone}`,
          null,
          el(
            "div.row",
            null,
            el("b", null, text),
            tone === "bad" && exists() && el("a", { href: stackLink(name()) }, `Open the stack ${name()}`),
            tone !== "busy" && el("button", { type: "button" }, "Dismiss"),
          ),
          lines && printed(lines),
        ),
    );
  }
  function show() {
    draw();
    requestAnimationFrame(() => element.querySelector("pre")?.scrollTo(0, 1e6)); // the result follows warnings and progress
  }
  function watcher() {
    show();
    element.scrollIntoView({ block: "nearest" });
    changed();
  }
  watchers.add(watcher);
  show();
  return { element, update: draw, close: () => watchers.delete(watcher) };
}
