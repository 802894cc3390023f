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

const shown = new WeakMap();

/** Show the present value in a field, unless the user has typed another, whether the field still has the focus or not.
    The user may also have typed before the first value came. */
export function present(input, value) {
  const before = shown.get(input) ?? input.defaultValue ?? input.value;
  if (input.value === before) input.value = value;
  shown.set(input, String(value));
}

export function field(name, input, verb, work) {
  const button = el("button", null, verb);
  return el(
    "form",
    {
      submit: (event) => {
        event.preventDefault();
        doing(button, async () => {
          const result = await work();
          if (result !== false) shown.set(input, input.value); // the next news may replace what was typed
          return result;
        });
      },
    },
    el("label", null, el("span", null, name), input),
    button,
  );
}

/** Labels from lines of `name=value`. */
export function labelsOf(text) {
  const pairs = text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean)
    .map((line) => line.split(/=(.*)/s));
  return Object.fromEntries(pairs.map(([name, value]) => [name.trim(), value ?? ""]));
}
