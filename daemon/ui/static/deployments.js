// The revisions of a stack: who deployed what and when, and the way back.

import { changeStack, revisionChanges } from "./api.js";
import { el, fill, section } from "./dom.js";
import { doing } from "./forms.js";
import { planned } from "./operations.js";
import { closeAll, spot } from "./polling.js";
import { servicesOf, shortName } from "./stackstate.js";
import { timeline, timeOf } from "./timeline.js";
import { volumeList } from "./volumes.js";

const TONES = { "live but broken": "bad", succeeded: "good", failed: "bad", interrupted: "bad", reverted: "warn" };
const VERBS = { create: "Created", update: "Updated", remove: "Removed" };
const NAMES_MAX = 6;

/** `revision`: 0 undoes the last change. */
export function rollBack(stack, revision = 0) {
  return planned(stack, {
    title: `Roll back ${stack}`,
    verb: "Roll back",
    note: "No job runs, and no data changes.",
    needsChanges: true,
    words: ["Rolling back…", "Rolled back.", "The rollback did not succeed."],
    plan: () => changeStack(stack, "rollback", { Revision: revision }),
    run: ({ Digest }) => changeStack(stack, "rollback", { Revision: revision, Confirmed: Digest }),
  });
}

/** The same facts as the first lines of a plan. */
function describeOrigin({ Subject, Files, EnvFiles, HasStoredValues, ImagesFrom, ChangedValues }) {
  const values = HasStoredValues ? "stored values" : EnvFiles?.join(", ");
  return [
    Subject,
    ChangedValues && `sets ${ChangedValues.join(", ")}`,
    ImagesFrom && `images of ${ImagesFrom}`,
    Files && `from ${Files.join(", ")}${values ? `, with ${values}` : ""}`,
  ].filter(Boolean);
}

/** Why a revision has failed, and the end of its tasks' log. Nothing for one that has no such record. */
export function failureOf({ Failure: failure }) {
  const part = (title, lines) =>
    lines?.length > 0 && [
      el("p.quiet", null, title),
      el("pre.plan", { tabindex: 0, "aria-label": title }, lines.join("\n")),
    ];
  return (
    failure && [
      part("Reason", failure.Reason),
      part("End of the log", failure.Log),
      failure.NotDeployed?.length > 0 && el("p.quiet", null, `Not deployed: ${failure.NotDeployed.join(", ")}`),
    ]
  );
}

export function deployments(context, stack) {
  const { model, readOnly, reader } = context;
  const [list, none] = [
    el("ol.revisions"),
    el(
      "p.quiet",
      { hidden: true },
      "No deployments are recorded. shoal deploy records them, and docker stack deploy does not.",
    ),
  ];
  const back = el(
    "button",
    { type: "button", hidden: true, click: () => doing(back, () => rollBack(stack)) },
    "Roll back…",
  );
  const problem = el("div");
  const [data, past] = [volumeList(context, { stack }), timeline({ stack })];
  const entries = new Map(); // by number and time: the numbers begin again when the history is cleared

  const isRemoved = () => !servicesOf(model, stack).length; // with the networks and secrets that a rollback needs

  /** The first revision has no earlier one, but a change by hand can be undone. */
  async function offerUndo() {
    back.hidden = !(await revisionChanges(stack, "present")).length;
    fill(problem);
  }

  async function showChanges(place, number) {
    const found = await revisionChanges(stack, number);
    fill(
      place,
      found.length
        ? el(
            "pre.plan",
            null,
            found.map(({ Service, Verb, Differences }) => [
              el("b", null, `${VERBS[Verb]} ${Service}\n`),
              Differences.map((line) => `    ${line}\n`),
            ]),
          )
        : !reader && el("p.quiet", null, "No setting has changed."),
      reader && el("p.quiet", null, "Changes of hidden values, such as variables, are not listed for readers."),
    );
  }

  function entry({ Number: number }) {
    const [head, summary, changes] = [el("div.about"), el("summary"), el("div")];
    const button = el(
      "button",
      {
        type: "button",
        "aria-label": `Return to revision ${number}…`,
        click: () => doing(button, () => rollBack(stack, number)),
      },
      "Return to this…",
    );
    const details = el(
      "details",
      { toggle: () => details.open && spot(changes, () => showChanges(changes, number)) },
      summary,
      changes,
    );
    const failure = el("details.failure", { hidden: true });
    return {
      head,
      summary,
      button,
      failure,
      element: el("li", null, el("div.row", null, head, !readOnly && button), details, failure),
    };
  }

  function draw(revision, isNewest) {
    const key = `${revision.Number} ${revision.Time}`;
    if (!entries.has(key)) entries.set(key, entry(revision));
    const { head, summary, button, failure, element } = entries.get(key);
    const { Changed: changed } = revision;
    const result = revision.Result === "submitted" && revision.Failure ? "live but broken" : revision.Result;
    fill(
      head,
      el("b", null, `Revision ${revision.Number}`),
      el(`span.badge.${TONES[result] ?? "busy"}`, null, result),
      revision.RollbackTo > 0 && el("span", null, `rollback to ${revision.RollbackTo}`),
      timeOf(revision.Time),
      el("span", null, result === "found" ? "changed by other commands" : revision.User),
      revision.Commit && el("code", null, revision.Commit),
      Object.entries(revision.Commit ? (revision.OtherCommits ?? {}) : {}).map(([name, commit]) =>
        el("span", null, `${shortName(stack, name)} stays at `, el("code", null, commit || "an unknown commit")),
      ),
      describeOrigin(revision.Origin ?? {}).map((text) => el("span", null, text)),
    );
    const names = changed
      .slice(0, NAMES_MAX)
      .map((name) => shortName(stack, name))
      .join(", ");
    fill(
      summary,
      `Changes: ${names || "none"}${changed.length > NAMES_MAX ? ` and ${changed.length - NAMES_MAX} more` : ""}`,
    );
    if (revision.Failure && failure.hidden) {
      // only once, so that it stays as the user has left it
      fill(failure, el("summary", null, "Why it failed"), failureOf(revision));
      failure.hidden = false;
      failure.open = isNewest;
    }
    button.hidden = isNewest || isRemoved();
    return element;
  }

  return {
    element: el(
      "div.detail",
      null,
      el(
        "section",
        { "aria-label": "Deployments" },
        el("div.row", null, el("h2", null, "Deployments"), !readOnly && back),
        problem,
        list,
        none,
      ),
      section("Data and backups", data.element),
      past.element,
    ),
    showHistory({ Revisions }) {
      const wanted = Revisions.toReversed().map((revision, at) => draw(revision, at === 0));
      if (wanted.length !== list.children.length || wanted.some((row, at) => list.children[at] !== row))
        list.replaceChildren(...wanted);
      none.hidden = wanted.length > 0;
      if (wanted.length === 1 && !readOnly) spot(problem, offerUndo);
      else back.hidden = !wanted.length || isRemoved();
    },
    close: () => closeAll(data, past),
  };
}
