// Loading parts of a page, once or again and again.

import { lacksLeader } from "./api.js";
import { el } from "./dom.js";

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
    stop = new AbortController();
    const { signal } = stop;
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
  return {
    now,
    close() {
      closed = true;
      stop?.abort();
      clearTimeout(timer);
    },
  };
}

/** Ends the parts of a view that is left. A part may be absent. */
export function closeAll(...parts) {
  for (const part of parts) part?.close();
}
