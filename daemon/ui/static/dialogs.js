// Questions before something stops or is lost.

import { remove } from "./api.js";
import { el } from "./dom.js";
import { doing } from "./forms.js";

/** Returns whether the user agrees. The focus begins on Cancel, so that a second Enter does no harm. Escape cancels. */
export function sure(title, lines, verb) {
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

/** What an action affects. The keyboard can scroll a long list. */
export const affected = (label, lines) =>
  el(
    "ul.going",
    { tabindex: 0, "aria-label": label },
    lines.map((line) => el("li", null, line)),
  );

/** A button that removes an object after a question. `then` follows. Its key keeps `fill` from reusing it for another object. */
export function removing(name, path, then, { words = "This cannot be undone.", values = {} } = {}) {
  async function ask() {
    if (!(await sure(`Remove ${name}`, el("p", null, words), "Remove"))) return false;
    await remove(path, values);
    await then();
    return true;
  }
  const button = el(
    "button",
    { type: "button", "data-key": path, "aria-label": `Remove ${name}…`, click: () => doing(button, ask) },
    "Remove…",
  );
  return button;
}
