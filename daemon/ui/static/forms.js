// What a person can change, and what is said of it.

import { lacksLeader, remove } from "./api.js";
import { el, say } from "./dom.js";

let told = null;

/** Words that stay until they are read, or something else happens. */
export function tell(text, tone = "bad") {
  told?.remove();
  told = el(`p.told.${tone}`, { role: "alert" }, text, el("button", { type: "button", "aria-label": "Close", click: () => told.remove() }, "×"));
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
    if (focused && document.activeElement === document.body) button.focus(); // what is disabled loses it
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
  return el("form", { submit: (event) => {
    event.preventDefault();
    doing(button, async () => {
      const result = await work();
      shown.set(input, input.value); // the next news may replace what was typed
      return result;
    });
  } }, el("label", null, el("span", null, name), input), button);
}

/** Load something into a page, and say there what went wrong. */
export function spot(place, load) {
  load().catch((error) => {
    if (error.name === "AbortError") return;
    place.querySelector("p.problem")?.remove();
    place.append(el("p.problem.bad", { role: "alert" }, error.message));
  });
}

/** Load into `place` now, and again after each pause while the page is visible. `load` gets a signal that ends it. */
export function polled(place, pause, load) {
  let [stop, timer, closed] = [null, 0, false];
  function now() {
    if (closed) return;
    stop?.abort();
    clearTimeout(timer);
    const { signal } = stop = new AbortController();
    spot(place, async () => {
      try {
        await load(signal);
      } catch (error) {
        if (!lacksLeader(error)) throw error; // the page's banner says that once
      } finally {
        if (!signal.aborted) later();
      }
    });
  }
  function later() {
    timer = setTimeout(() => (document.hidden ? later() : now()), document.hidden ? 500 : pause);
  }
  queueMicrotask(now);
  return { now, close() {
    closed = true;
    stop?.abort();
    clearTimeout(timer);
  } };
}

/** Labels from lines of `name=value`. */
export function labelsOf(text) {
  const pairs = text.split("\n").map((line) => line.trim()).filter(Boolean).map((line) => line.split(/=(.*)/s));
  return Object.fromEntries(pairs.map(([name, value]) => [name.trim(), value ?? ""]));
}

/** Ask before something is lost. */
export function sure(title, lines, verb) {
  return new Promise((answer) => {
    const dialog = el("dialog", { "aria-label": title, close: () => {
      answer(dialog.returnValue === "yes");
      dialog.remove();
    } }, el("h2", null, title), ...lines, el("form.row", { method: "dialog" },
      el("button", { value: "no" }, "Cancel"), el("button.danger", { value: "yes" }, verb)));
    document.body.append(dialog);
    dialog.showModal();
  });
}

/** A button that removes an object after a question. `then` follows. Its key keeps `fill` from reusing it for another object. */
export function removing(name, path, then, { words = "This cannot be undone.", values = {}, text = "Remove…" } = {}) {
  const button = el("button", { type: "button", "data-key": path, "aria-label": `Remove ${name}…`, click: () => doing(button, async () => {
    if (!await sure(`Remove ${name}`, [el("p", null, words)], "Remove")) return;
    await remove(path, values);
    await then();
  }) }, text);
  return button;
}
