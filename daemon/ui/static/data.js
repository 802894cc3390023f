// What a lost host would take with it: the site's backup, and every piece of data with its last snapshot.

import { el, facts, fill, section } from "./dom.js";
import { before, seconds } from "./format.js";
import { timeOf } from "./timeline.js";
import { troubleList } from "./troubles.js";
import { volumeList } from "./volumes.js";

const TROUBLES_MAX = 8;

const when = (time) => [timeOf(time), ` (${before(seconds(time))})`];
const failure = (text) => text && el("div.problem", null, text);

function siteFacts(site) {
  if (!site.Repository)
    return facts([["Repository", site.IsDeclined ? "none, as confirmed with shoal site off" : "none"]]);
  const last = site.Time ? [when(site.Time), ", snapshot ", el("code", null, site.Snapshot)] : "none yet";
  return facts([
    ["Repository", el("code", null, site.Repository)],
    ["Last backup", [last, failure(site.Error)]],
    ["Last check", [site.Checked ? when(site.Checked) : "none yet", failure(site.CheckError)]],
  ]);
}

export function data(context) {
  const backup = el("div", null, el("p.quiet", null, "Not known yet."));
  const problems = troubleList(TROUBLES_MAX);
  const trouble = section("Problems", problems.element);
  let nodesWithData = new Set();
  const isAboutData = (each) =>
    ["backup", "volumes"].includes(each.about) || nodesWithData.has(each.id) || each.consequences?.some(isAboutData);

  function update() {
    const found = context.model.troubles().filter(isAboutData);
    problems.show(found);
    trouble.hidden = !found.length;
  }

  function loaded(site, volumes) {
    fill(backup, siteFacts(site));
    nodesWithData = new Set(volumes.map((each) => each.NodeID).filter(Boolean));
    update();
  }

  const list = volumeList(context, { loaded });
  const head = el("div", null, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Data"), el("h1", null, "Data"));
  return {
    title: "Data",
    element: el(
      "div.detail",
      null,
      head,
      trouble,
      section("Backup of the site", backup),
      section("All nodes", list.element),
    ),
    update,
    close: list.close,
  };
}
