// A stack: its state, above one of four tabs.

import { get } from "./api.js";
import { deployments, failureOf, rollBack } from "./deployments.js";
import { el, fill } from "./dom.js";
import { draftOf } from "./drafts.js";
import { before, seconds } from "./format.js";
import { doing } from "./forms.js";
import { outcome } from "./operations.js";
import { closeAll, polled } from "./polling.js";
import { editor, settings } from "./stackeditor.js";
import { stackLogs } from "./stacklogs.js";
import { isRolledBack, servicesOf, stackLink, stackState } from "./stackstate.js";
import { stackStatus } from "./stackstatus.js";
import { stopButtons } from "./stackstop.js";

const HISTORY_MS = 3000;
const TABS = {
  "": ["Overview", stackStatus],
  logs: ["Logs", stackLogs],
  deployments: ["Deployments", deployments],
  settings: ["Settings", settings],
};
const UNFINISHED = { failed: "failed", interrupted: "was interrupted", reverted: "failed, and was undone" };

const path = () => el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Stack");

/** What a deployment waits for. It holds the stack's lock, so only a service's own rollback can end the wait. */
function deploymentNote(model, services, { Holder }) {
  const waits = services.map((service) => {
    const { reason } = model.standing(service);
    const wayOut = service.UpdateState === "updating" && [
      " To give up this update, run ",
      el("code", null, `docker service rollback ${service.Name}`),
      ".",
    ];
    return reason && el("p", null, `${service.Name}: ${reason}.`, wayOut);
  });
  return el("div.note.busy", null, `${Holder} is deploying this stack.`, waits.filter(Boolean));
}

export function stack(context, given = "", tab = "", detail = "") {
  if (given) return existing(context, given, Object.hasOwn(TABS, tab) ? tab : "", detail);
  const form = editor(context, "");
  return {
    title: "Stack",
    update: form.update,
    close: form.close,
    element: el("div.detail", null, el("div", null, path(), el("h1", null, "A new stack")), form.element),
  };
}

function existing(context, name, tab, detail) {
  const { model, readOnly, reader } = context;
  const [verdict, notes, errors] = [el("div", { role: "status" }), el("div"), el("div")];
  const back = el("button", { type: "button", click: () => doing(back, () => rollBack(name)) }, "Roll back…");
  const failure = el("span");
  const failed = el(
    "div.note.row",
    { hidden: true },
    failure,
    tab !== "logs" && el("a.button", { href: stackLink(name, "logs") }, "Read the logs"),
    !readOnly && tab !== "deployments" && back,
  );
  const stops = stopButtons(name);
  const explanation = el("div.failure");
  let [history, isLoaded] = [{ Revisions: [] }, false];
  const poll = polled(errors, HISTORY_MS, async (signal) => {
    history = await get(`swarm/stacks/${encodeURIComponent(name)}/revisions`, {}, signal);
    isLoaded = true;
    fill(errors);
    draw();
    view.showHistory?.(history);
  });
  const result = outcome(name, { changed: poll.now, services: () => servicesOf(model, name) });
  const view = TABS[tab][1](context, name, detail);

  function draw() {
    const { services, troubles, tone, words, size } = stackState(model, name, history.Revisions.at(-1));
    const exists = services.length > 0 || history.Revisions.length > 0 || Boolean(history.Lock);
    const isUnknown = !exists && isLoaded && model.whole && !model.isOutdated();
    fill(
      verdict,
      el(`p.verdict.${tone}`, null, el("b", null, isUnknown ? "No such stack" : words), " ", el("span", null, size)),
    );
    // The file of a first deployment that was refused must stay in reach.
    navigation.hidden = isUnknown && !draftOf(name);
    view.element.hidden = navigation.hidden;
    view.showExistence?.(exists);
    result.update();
    stops.show(services);
    fill(notes, history.Lock && deploymentNote(model, services, history.Lock));
    const last = history.Revisions.at(-1);
    const isSuspect = last && troubles.some((trouble) => trouble.revision === last.Number);
    failed.hidden = Boolean(history.Lock) || !(UNFINISHED[last?.Result] || isSuspect);
    back.hidden =
      !services.length ||
      last?.Result === "reverted" ||
      isRolledBack(last, services) ||
      !history.Revisions.some((each) => !UNFINISHED[each.Result]);
    if (!failed.hidden) {
      const revision = `${last.Number} by ${last.User}, ${before(seconds(last.Time))}`;
      failure.textContent = UNFINISHED[last.Result]
        ? `Revision ${revision}, ${UNFINISHED[last.Result]}.`
        : `A problem began with revision ${revision}.`;
    }
    fill(explanation, tab === "" && !failed.hidden && failureOf(last));
  }

  const tabs = Object.entries(TABS)
    .filter(([key]) => key !== "settings" || !reader)
    .map(([key, [text]]) => el("a", { href: stackLink(name, key), "aria-current": key === tab && "page" }, text));
  const navigation = el("nav.tabs", { "aria-label": "Stack" }, tabs);
  return {
    title: `Stack ${name}`,
    element: el(
      "div.detail.stackpage",
      null,
      el(
        "div",
        null,
        path(),
        el("div.row.title", null, el("h1", null, name), !readOnly && stops.element),
        verdict,
        notes,
        failed,
        explanation,
        errors,
        result.element,
      ),
      navigation,
      view.element,
    ),
    update(touched) {
      draw();
      view.update?.(touched);
    },
    close: () => closeAll(poll, result, view),
  };
}
