// From the link to the page: a session, the feed, and the view that the address names.

import { askLeader, get, leader, objects, openSession, overdue, Refused, session } from "./api.js";
import { el, section } from "./dom.js";
import { listDrafts } from "./drafts.js";
import { seconds } from "./format.js";
import { dismissTold } from "./forms.js";
import { clearHeader, drawConnection, drawLinks } from "./header.js";
import { Model, nothing } from "./model.js";
import { polled } from "./polling.js";
import { watchVisibility, whileVisible } from "./streams.js";
import { folded, linkOf, textOf, toneOf } from "./timeline.js";
import { viewOf } from "./views.js";

const AGAIN_MS = 1500;
const LEADER_MS = 5000;

const model = new Model();
const context = { model, readOnly: false, reader: false };
const content = document.getElementById("content");
let [view, due, pastLoaded] = [null, false, false];
let knownUntil = 0; // the time of the last event before the tab was hidden

function show() {
  view?.close?.();
  view = viewOf(context, location.hash);
  content.replaceChildren(view.element);
  document.title = `${view.title} · Shoal`;
  drawLinks(context, view.title);
  view.update({ ...nothing(), all: true });
}

function draw() {
  due = false;
  const touched = model.taken();
  view?.update(touched);
  drawConnection(context);
  content.classList.toggle("old", model.isOutdated());
}

/** The swarm's events from before the page was opened, or from while it was hidden. */
async function loadPast() {
  pastLoaded = true;
  const { Entries = [] } = await get("swarm/timeline", { limit: 200 }).catch(() => ({})); // the page History shows the error
  model.log.addPast(
    folded(Entries)
      .filter((each) => each.Kind && seconds(each.Time) > knownUntil)
      .map((each) => ({
        tone: toneOf(each),
        text: [textOf(each), each.Reason].filter(Boolean).join(": "),
        href: linkOf(each),
        time: seconds(each.Time),
      })),
  );
  later();
}

function later() {
  if (!due) requestAnimationFrame(draw);
  due = true;
}

async function readFeed(signal) {
  try {
    for await (const messages of objects("/feed", {}, signal)) {
      const alone = model.alone;
      model.isServerLost = false;
      for (const message of messages) model.take(message);
      const ready = model.whole || model.alone !== null;
      if (ready && (!view || (alone === null) !== (model.alone === null))) show();
      if (ready) later();
      if (model.whole && !pastLoaded) loadPast();
    }
  } finally {
    // A hidden tab misses changes and events.
    if (signal.aborted)
      [model.whole, pastLoaded, knownUntil] = [
        false,
        false,
        pastLoaded ? (model.log.events[0]?.time ?? 0) : knownUntil,
      ];
  }
}

async function follow() {
  while (true) {
    try {
      await whileVisible(readFeed);
    } catch (error) {
      if (error instanceof Refused && error.status === 401) return stranger(error.message);
    }
    [model.lost, model.isServerLost] = ["The web UI server does not respond.", true];
    later();
    await new Promise((go) => setTimeout(go, AGAIN_MS));
  }
}

function stranger(message) {
  view?.close?.();
  view = null;
  clearHeader();
  content.replaceChildren(
    el("div.stranger", { role: "alert" }, el("h1", null, "Cannot open the web UI"), el("p", null, message)),
    ...listDrafts().map(showDraft),
  );
}

/** A new login link may have another port, and so cannot reach this tab's drafts. */
function showDraft({ name, text, isSent }) {
  const label = `Compose file of ${name || "a new stack"}`;
  const file = el("textarea.file", { rows: 16, wrap: "off", readonly: true, "aria-label": label });
  file.value = text;
  const state = isSent ? "Its deployment has begun: shoal history shows the result." : "It has not been deployed.";
  return section(label, el("p", null, `${state} Copy it before you close this tab.`), file);
}

const keyInAddress = () => new URLSearchParams(location.hash.slice(1)).get("key");

function addressChanged() {
  // A login link differs from this page's address only by its fragment, so the browser loads nothing for it.
  if (keyInAddress()) location.reload();
  else if (view) {
    dismissTold();
    show();
    content.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
}

async function begin() {
  addEventListener("hashchange", addressChanged);
  const key = keyInAddress();
  let refused = null;
  if (key) {
    history.replaceState(null, "", location.pathname); // neither seen nor kept
    await openSession(key).catch((error) => {
      refused = error;
    });
  }
  try {
    const { ReadOnly, Reader } = await session(); // there may be one from before
    Object.assign(context, { readOnly: ReadOnly, reader: Reader });
  } catch (error) {
    stranger((refused ?? error).message);
    return;
  }
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault(); // the address names a view, not a place in it
    content.focus();
  });
  overdue.changed = () => view && later();
  leader.changed = () => {
    [model.isLeaderSilent, model.touched.all] = [leader.isSilent, true];
    if (view) later();
  };
  polled(
    el("div"),
    LEADER_MS,
    async (signal) => model.whole && !model.lost && !model.leaderless() && askLeader(signal),
  );
  document.getElementById("zone").textContent = `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
  watchVisibility();
  follow();
}

begin();
