// What a person can change, and what is said of it.

import { el, say } from "./dom.js";

let told = null;

/** Words that stay until they are read, or something else happens. */
export function tell(text, tone = "bad") {
  told?.remove();
  told = el(
    `p.told.${tone}`,
    { role: "alert" },
    text,
    el("button", { type: "button", "aria-label": "Close", click: () => told.remove() }, "×"),
  );
  document.body.append(told);
}

/** Words about an action belong to the page on which it was tried. */
export const dismissTold = () => told?.remove();

/** Run `work` for a button, which can't be pressed meanwhile. It returns false if it has not succeeded, and shows that itself. */
export async function doing(button, work) {
  const focused = document.activeElement === button;
  button.disabled = true;
  try {
    const result = await work();
    told?.remove();
    if (result !== false) say("Done.");
  } catch (error) {
    tell(error.message);
  } finally {
    button.disabled = false;
    // What is disabled loses the focus. Without its button, the keyboard would have to begin at the header again.
    if (focused && document.activeElement === document.body)
      (button.offsetParent ? button : document.getElementById("content")).focus({ preventScroll: true });
  }
}

/** By field, the last value that the page has put into it, or that the user has saved. */
const bases = new WeakMap();

/** The text that the user has edited. */
export const baseOf = (input) => bases.get(input) ?? input.defaultValue ?? input.options[0].value;

/** Show the present value in a field, unless the user has typed another, whether the field still has the focus or not.
    The user may also have typed before the first value came. */
export function present(input, value) {
  if (input.value !== baseOf(input) && input.value !== String(value)) return;
  input.value = value;
  bases.set(input, String(value));
}

/** `work()` returns false if nothing was saved. `refresh()` presents the stored value. */
export function field(name, input, verb, work, refresh) {
  const button = el("button", null, verb);
  async function save() {
    const result = await work();
    // A choice that was cancelled would look like the present state. Typed text stays, for another attempt.
    if (result !== false || input instanceof HTMLSelectElement) {
      bases.set(input, input.value);
      await refresh();
    }
    return result;
  }
  return el(
    "form",
    {
      submit: (event) => {
        event.preventDefault();
        doing(button, save);
      },
    },
    el("label", null, el("span", null, name), input),
    button,
  );
}
