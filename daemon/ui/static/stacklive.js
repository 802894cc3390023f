// What a stack runs now: its commit, who deployed it, and the names of its stored values.

import { get, rejectedRevisions } from "./api.js";
import { el, facts, fill, section } from "./dom.js";
import { polled } from "./polling.js";
import { shortName, stackLink } from "./stackstate.js";
import { timeOf } from "./timeline.js";

const REFRESH_MS = 5000;
const DEPLOYED = ["succeeded", "submitted"];

/** By file, the variables that are set. A file that is one value has none. `values`: all versions, the oldest first. */
function namesByFile(values) {
  const latest = new Map(values.map((value) => [JSON.stringify([value.File, value.Name]), value]));
  const files = new Map();
  for (const { File: file, Name: name, Data: data } of latest.values()) {
    if (data != null) files.set(file, [...(files.get(file) ?? []), ...(name ? [name] : [])]);
  }
  return [...files].sort(([one], [other]) => one.localeCompare(other));
}

/** `commits`: by service, those that its tasks run. An empty one is unknown. */
function commitFact(stack, revisions, commits) {
  const users = new Map();
  for (const [name, own] of Object.entries(commits))
    for (const commit of own) users.set(commit, [...(users.get(commit) ?? []), shortName(stack, name)]);
  const describe = (commit) =>
    commit
      ? [el("code", null, commit), " ", revisions.findLast((revision) => revision.Commit === commit)?.Origin?.Subject]
      : "unknown";
  if (users.size < 2) return ["Commit", users.size ? describe([...users.keys()][0]) : "none is recorded"];
  const rows = [...users].map(([commit, names]) => el("div", null, describe(commit), ` (${names.join(", ")})`));
  return ["Commit", [el("span.badge.warn", null, "the services run different commits"), ...rows]];
}

/** A revision whose services have all been rolled back since is not live, although it has succeeded. */
function revisionFacts(stack, { Revisions: all, Commits: commits }, rejections) {
  const revisions = all.filter(
    ({ Number: number }) => !rejections.some((each) => each.IsWhole && each.Revision === number),
  );
  const live = revisions.findLast((revision) => DEPLOYED.includes(revision.Result));
  if (!live) return [["Commit", "no deployment has succeeded with shoal deploy"]];
  const link = (revision) => el("a", { href: stackLink(stack, "deployments") }, `revision ${revision.Number}`);
  const author = (revision) => [revision.User || "an unknown user", ", ", timeOf(revision.Time), ", ", link(revision)];
  // `shoal env set` makes a revision with the same commit, but its user has not deployed that code.
  const deployment = revisions.findLast(
    (revision) => DEPLOYED.includes(revision.Result) && !revision.Origin?.ChangedValues?.length,
  );
  // A revision that was undone has left nothing behind. Any other later one may have changed some services.
  const later = revisions.findLast((revision) => revision.Number > live.Number && revision.Result !== "reverted");
  return [
    commitFact(stack, all, commits ?? {}),
    ["Deployed by", deployment && author(deployment)],
    ["Values changed by", deployment === live ? null : author(live)],
    [
      "Rolled back",
      rejections.length
        ? rejections.map(({ Revision: number, Services: names }) =>
            el("div", null, `${names.map((name) => shortName(stack, name)).join(", ")} of revision ${number}`),
          )
        : null,
    ],
    [
      "Services may differ since",
      later && [link(later), ` (${later.Result === "found" ? "changed by other commands" : later.Result})`],
    ],
  ];
}

export function stackLive({ reader }, stack) {
  const [list, errors] = [el("div", null, el("p.quiet", null, "Not known yet.")), el("div")];
  let [history, files, rejections] = [null, [], []];
  const poll = polled(errors, REFRESH_MS, async (signal) => {
    if (!history) return;
    rejections = history.Revisions.length > 1 ? await rejectedRevisions(stack, signal) : [];
    // This route has no values, so none reaches the browser. Readers may not use it.
    if (!reader && history.HasValues)
      files = namesByFile((await get(`swarm/stacks/${encodeURIComponent(stack)}/value-names`, {}, signal)).Values);
    fill(errors);
    draw();
  });

  function storedValues() {
    if (!history.HasValues) return "none";
    if (reader) return "their names are not shown to readers";
    return files.map(([file, names]) =>
      el("div", null, el("code", null, file), names.length > 0 && `: ${names.toSorted().join(", ")}`),
    );
  }

  const draw = () =>
    fill(list, facts([...revisionFacts(stack, history, rejections), ["Stored values", storedValues()]]));

  return {
    element: section("Live", list, errors),
    showHistory(now) {
      const isNew = JSON.stringify(now) !== JSON.stringify(history);
      history = now;
      if (isNew) poll.now();
    },
    close: poll.close,
  };
}
