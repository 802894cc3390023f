// From the link to the page: a session, the feed, and the view that the address names.

import { alerts } from "./alerts.js";
import { Refused, askLeader, get, leader, objects, openSession, overdue, session } from "./api.js";
import { container } from "./container.js";
import { create } from "./create.js";
import { dateTime, el, seconds } from "./dom.js";
import { polled } from "./forms.js";
import { history as historyPage } from "./history.js";
import { host } from "./host.js";
import { Model, nothing } from "./model.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { payloads } from "./secrets.js";
import { service } from "./service.js";
import { stack } from "./stack.js";
import { watchVisibility, whileVisible } from "./streams.js";
import { task } from "./task.js";
import { folded, linkOf, textOf, toneOf } from "./timeline.js";
import { volumes } from "./volumes.js";

const VIEWS = { "": overview, host, service, stack, create, payloads, node, task, container, volumes, alerts, history: historyPage };
const AGAIN_MS = 1500;
const LEADER_MS = 5000;

const model = new Model();
const context = { model, readOnly: false, reader: false };
const [content, nav, link, version, old] = ["content", "nav", "link", "version", "old"].map((id) => document.getElementById(id));
let [view, due, versionLoaded, pastLoaded] = [null, false, false, false];
let knownUntil = 0; // the time of the last event before the tab was hidden

function show() {
  const [name, ...rest] = location.hash.replace(/^#\/?/, "").split("/");
  const chosen = !name && model.alone !== null ? host : VIEWS[name] ?? overview;
  view?.close?.();
  view = chosen(context, ...rest);
  content.replaceChildren(view.element);
  document.title = `${view.title} · Shoal`;
  const links = [...(model.alone === null ? [["#/", "Swarm"], ...(context.reader ? [] : [["#/alerts", "Alerts"]]), ["#/history", "History"], ["#/volumes", "Volumes"]] : []), ["#/host", "This host"]];
  nav.replaceChildren(...links.map(([href, text]) =>
    el("a", { href, "aria-current": view.title === text.replace("This host", "Host") && "page" }, text)));
  view.update({ ...nothing(), all: true });
}

function draw() {
  due = false;
  const touched = model.taken();
  view?.update(touched);
  const leaderless = model.leaderless();
  const isSlow = overdue.requests.size > 0;
  link.className = model.isOutdated() || isSlow ? "lost" : "live";
  link.textContent = model.lost ? "The engine does not respond" : model.isOutdated() ? "No leader" : isSlow ? "Waiting for a response"
    : context.reader ? "Live, as a reader" : context.readOnly ? "Live, read-only" : "Live";
  old.hidden = !model.isOutdated() && !isSlow;
  old.textContent = model.lost ? "This page gets no news, so the state below is old."
    : leaderless ? `This manager has had no leader since ${dateTime(seconds(leaderless.Since))}. The state of nodes, services and tasks is from then.`
      : model.isOutdated() ? "This manager gets no response from a leader, so the state below may be old, and parts of it are missing."
        : isSlow ? "A request has waited long. If this UI is open in other windows, close some: a browser has only six connections to a server." : "";
  content.classList.toggle("old", model.isOutdated());
  if (model.lost) versionLoaded = false; // the daemon may come back as another release
  else if (!versionLoaded) loadVersion();
}

async function loadVersion() {
  versionLoaded = true;
  try {
    const { Components, GitCommit } = await get("version");
    version.textContent = `Shoal ${Components.find((each) => each.Name === "Shoal").Version}, commit ${GitCommit || "unknown"}`;
  } catch {
    version.textContent = ""; // the header reports a daemon that does not respond
  }
}

/** The swarm's events from before the page was opened, or from while it was hidden. */
async function loadPast() {
  pastLoaded = true;
  const { Entries = [] } = await get("swarm/timeline", { limit: 200 }).catch(() => ({})); // the page History shows the error
  model.addPast(folded(Entries).filter((each) => each.Kind && seconds(each.Time) > knownUntil).map((each) => ({ tone: toneOf(each), text: [textOf(each), each.Reason].filter(Boolean).join(": "),
    href: linkOf(each), time: seconds(each.Time) })));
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
      for (const message of messages) model.take(message);
      const ready = model.whole || model.alone !== null;
      if (ready && (!view || (alone === null) !== (model.alone === null))) show();
      if (ready) later();
      if (model.whole && !pastLoaded) loadPast();
    }
  } finally {
    // A hidden tab misses changes and events.
    if (signal.aborted) [model.whole, pastLoaded, knownUntil] = [false, false, pastLoaded ? model.events[0]?.time ?? 0 : knownUntil];
  }
}

async function follow() {
  while (true) {
    try {
      await whileVisible(readFeed);
    } catch (error) {
      if (error instanceof Refused && error.status === 401) return stranger(error.message);
    }
    model.lost = "The web UI server does not respond.";
    later();
    await new Promise((go) => setTimeout(go, AGAIN_MS));
  }
}

function stranger(message) {
  view?.close?.();
  view = null;
  link.textContent = "";
  content.replaceChildren(el("div.stranger", { role: "alert" }, el("h1", null, "Cannot open the web UI"), el("p", null, message)));
}

async function begin() {
  const key = new URLSearchParams(location.hash.slice(1)).get("key");
  let refused = null;
  if (key) {
    history.replaceState(null, "", location.pathname); // neither seen nor kept
    await openSession(key).catch((error) => { refused = error; });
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
  addEventListener("hashchange", () => {
    if (new URLSearchParams(location.hash.slice(1)).has("key")) location.reload();
    else if (view) {
      show();
      content.focus({ preventScroll: true });
      scrollTo(0, 0);
    }
  });
  overdue.changed = () => view && later();
  leader.changed = () => {
    [model.isLeaderSilent, model.touched.all] = [leader.isSilent, true];
    if (view) later();
  };
  polled(el("div"), LEADER_MS, async (signal) => model.whole && !model.lost && !model.leaderless() && askLeader(signal));
  document.getElementById("zone").textContent = `Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`;
  watchVisibility();
  follow();
}

begin();
