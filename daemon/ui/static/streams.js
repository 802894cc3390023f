// A browser has six connections to a server, for all tabs together. So a hidden tab closes its streams.

/** A look at another tab should not reload a log. */
const HIDDEN_MS = 3000;

let watched = new AbortController();
let timer = 0;

export function watchVisibility() {
  function changed() {
    clearTimeout(timer);
    if (document.hidden) timer = setTimeout(() => watched.abort(), HIDDEN_MS);
    else if (watched.signal.aborted) watched = new AbortController();
  }
  document.addEventListener("visibilitychange", changed);
  changed();
}

/** Run `work`, whose signal ends it when the tab is hidden or `closed` is aborted. It starts again when the tab is visible. */
export async function whileVisible(work, closed = new AbortController().signal) {
  while (true) {
    while (watched.signal.aborted)
      await new Promise((go) => document.addEventListener("visibilitychange", go, { once: true }));
    closed.throwIfAborted();
    const hidden = watched.signal;
    try {
      return await work(AbortSignal.any([hidden, closed]));
    } catch (error) {
      if (!hidden.aborted) throw error;
    }
  }
}
