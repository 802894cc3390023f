// What surrounds a view: the links, the state of the connection, and the release.

import { get, overdue } from "./api.js";
import { el, fill } from "./dom.js";
import { dateTime, seconds } from "./format.js";

const [nav, link, version, old] = ["nav", "link", "version", "old"].map((id) => document.getElementById(id));
let versionLoaded = false;

export function drawLinks({ model, reader }, title) {
  const ofSwarm = [
    ["#/", "Swarm"],
    ...(reader ? [] : [["#/alerts", "Alerts"]]),
    ["#/history", "History"],
    ["#/volumes", "Data"],
  ];
  nav.replaceChildren(
    ...[...(model.alone === null ? ofSwarm : []), ["#/host", "This host"]].map(([href, text]) =>
      el("a", { href, "aria-current": title === text.replace("This host", "Host") && "page" }, text),
    ),
  );
}

/** A word and a sentence on why the page may be out of date; nothing if it is live. */
function describeDelay(model) {
  const leaderless = model.leaderless();
  if (model.isServerLost)
    return [
      "The web UI server does not respond",
      "The state below is old. If shoal open has ended, run it again, and open its new link.",
    ];
  if (model.lost) return ["The engine does not respond", "This page gets no news, so the state below is old."];
  if (leaderless)
    return [
      "No leader",
      `This manager has had no leader since ${dateTime(seconds(leaderless.Since))}. The state of nodes, services and tasks is from then.`,
    ];
  if (model.isOutdated())
    return [
      "No leader",
      "This manager gets no response from a leader, so the state below may be old, and parts of it are missing.",
    ];
  if (!overdue.requests.size) return [];
  return [
    "Waiting for a response",
    "A request has waited long, so the state below may be old. The manager may hang or be unreachable. If this UI is open in other windows, close some: a browser has only six connections to a server.",
  ];
}

export function drawConnection({ model, reader, readOnly }) {
  const [word, sentence = ""] = describeDelay(model);
  link.className = word ? "lost" : "live";
  fill(link, word ?? (reader ? "Live, as a reader" : readOnly ? "Live, read-only" : "Live"));
  old.hidden = !word;
  fill(old, sentence);
  if (model.lost)
    versionLoaded = false; // the daemon may come back as another release
  else if (!versionLoaded) loadVersion();
}

export function clearHeader() {
  for (const each of [nav, link, old]) each.replaceChildren();
  [link.className, old.hidden] = ["", true];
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
