// Questions before something stops or is lost.

import { remove } from "./api.js";
import { el } from "./dom.js";
import { doing } from "./forms.js";

/** Returns whether the user agrees. The focus begins on Cancel, so that a second Enter does no harm. Escape cancels. */
function sure(title, lines, verb) {
  return new Promise((answer) => {
    const close = () => {
      answer(dialog.returnValue === "yes");
      dialog.remove();
    };
    const dialog = el(
      "dialog",
      { role: "alertdialog", "aria-label": title, "aria-describedby": "question", close },
      el("h2", null, title),
      el("div", { id: "question" }, lines),
      el(
        "form.row",
        { method: "dialog" },
        el("button", { value: "no", autofocus: true }, "Cancel"),
        el("button.danger", { value: "yes" }, verb),
      ),
    );
    document.body.append(dialog);
    dialog.showModal();
  });
}

/** The only way to a question. An action applies to the state that its dialog showed, or is refused.
 * - `read()` returns the present state. Its part `shown` must be the same before and after the question.
 * - `ask(state, sure)` returns whether the user agrees.
 * - `act(state)` gets the second reading, so that it can name a version against a change in the last moment.
 * Returns false if the user declines, and otherwise what `act` returns. */
export async function confirmed(name, { read, ask, act }) {
  const before = await read();
  const shown = JSON.stringify(before.shown);
  if (!(await ask(before, sure))) return false;
  const now = await read();
  if (JSON.stringify(now.shown) !== shown)
    throw new Error(`Nothing was changed: ${name} has changed since the dialog was opened. Try again.`);
  return act(now);
}

/** What an action affects. The keyboard can scroll a long list. */
export const affected = (label, lines) =>
  el(
    "ul.going",
    { tabindex: 0, "aria-label": label },
    lines.map((line) => el("li", null, line)),
  );

/** A button that removes an object after a question. `then` follows. Its key keeps `fill` from reusing it for another object.
 * The button outlasts changes of its row, so `describe()` reads the object again. It returns the dialog's `warning`, and
 * whatever else must stay the same. */
export function removing(name, path, then, { describe = () => ({}), values = {} } = {}) {
  const ask = () =>
    confirmed(name, {
      read: async () => ({ shown: await describe() }),
      ask: ({ shown }, sure) =>
        sure(`Remove ${name}`, el("p", null, shown.warning ?? "This cannot be undone."), "Remove"),
      async act() {
        await remove(path, values);
        await then();
      },
    });
  const button = el(
    "button",
    { type: "button", "data-key": path, "aria-label": `Remove ${name}…`, click: () => doing(button, ask) },
    "Remove…",
  );
  return button;
}
