// A stack's Compose file in an editor.

import { changeStack, get, stackFile } from "./api.js";
import { confirmed } from "./dialogs.js";
import { el, fill, section } from "./dom.js";
import { draftOf, forgetDrafts, keepDraft } from "./drafts.js";
import { doing } from "./forms.js";
import { outcome, planned } from "./operations.js";
import { closeAll, polled, spot } from "./polling.js";
import { removal } from "./stackremoval.js";
import { servicesOf, stackLink } from "./stackstate.js";
import { isStarted } from "./stackstop.js";

const SENT_MS = 2000;
/** A command takes its lock a little after its start, and its file is stored a little after its end. */
const IDLE_LOOKS = 5;
const EXAMPLE = `services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

function describeFile(known, { File, Failed }) {
  if (!known)
    return "shoal deploy reads this file, with the meaning that it has for docker compose up. There is no shell or .env here, so a variable under environment needs its value.";
  if (File || Failed)
    return "The file that was last deployed from this page. It does not have later rollbacks, or changes from the command line.";
  return draftOf(known)
    ? "No deployment from this page has ended yet."
    : "The swarm has no Compose file of this stack. If it was deployed from the command line, change the file in its project.";
}

/** `known`: the stack's name; empty for a new one. */
export function editor({ model, readOnly }, known) {
  let stored = { File: known ? "" : EXAMPLE, Failed: "" };
  const latest = () => stored.Failed || stored.File;
  const [about, notes] = [el("div", null, el("p.quiet", null, "Loading…")), el("div")];
  const name = el("input", {
    required: true,
    pattern: "[a-z0-9][a-z0-9_\\-]*",
    title: "Lowercase letters, digits, hyphens and underscores",
    value: draftOf(known)?.name ?? known,
    autocomplete: "off",
    input: edited,
  });
  const file = el("textarea.file", {
    rows: 16,
    spellcheck: "false",
    "aria-label": "Compose file",
    wrap: "off",
    readonly: readOnly,
    required: true,
    input: edited,
  });
  file.value = draftOf(known)?.text ?? latest();
  const deploying = el("button.primary", null, "Deploy…");
  const stopped = el(
    "p.note",
    { hidden: true },
    "This stack is stopped, so it takes no deployment. You can start it with this file, and its former version does not run first.",
  );
  let [isWaiting, idleLooks, recorded] = [false, 0, ""]; // `recorded`: the new stack whose deployment has left a history
  const opening = el(
    "button",
    {
      type: "button",
      hidden: true,
      click: () => {
        [opening.hidden, form.hidden] = [true, false];
        file.focus();
      },
    },
    "Paste a Compose file…",
  );
  const form = el(
    "form.stack",
    {
      hidden: Boolean(known),
      submit: (event) => {
        event.preventDefault();
        doing(deploying, deploy);
      },
    },
    !known && el("label", null, el("span", null, "Name"), name),
    notes,
    file,
    !readOnly && [stopped, deploying],
  );
  const result = known ? null : outcome(() => name.value, { exists: () => recorded === name.value });
  const historyOf = (stack) => get(`swarm/stacks/${encodeURIComponent(stack)}/revisions`);

  function isStopped() {
    const services = servicesOf(model, name.value);
    return services.length > 0 && services.every((service) => service.Stopped);
  }

  function update() {
    stopped.hidden = !isStopped() || deploying.hidden;
    fill(deploying, isStopped() ? "Start with this file…" : "Deploy…");
  }

  /** The page was loaded again, or left, while its file was being deployed, so no response tells the result. */
  const sent = polled(el("div"), SENT_MS, async () => {
    const draft = draftOf(known);
    if (isWaiting || !draft?.isSent) return;
    idleLooks = (await historyOf(draft.name)).Lock ? 0 : idleLooks + 1;
    if (!idleLooks) return;
    const found = await readStored(draft.name);
    if (!draftOf(known) && !known && form.isConnected) location.hash = stackLink(draft.name, "settings");
    if (draftOf(known) === draft && idleLooks >= IDLE_LOOKS) keepDraft(known, { ...draft, isSent: false });
    if (known) stored = found;
    drawNotes();
  });

  function edited() {
    const isStored = [stored.File, stored.Failed, ""].includes(file.value);
    keepDraft(known, isStored ? null : { name: name.value, text: file.value });
    update();
  }

  function show(text) {
    file.value = text;
    edited();
    drawNotes();
    file.focus();
  }

  function replaceWith(text) {
    const loss = el("p", null, "It has not been deployed, and is stored nowhere else.");
    return confirmed("your edit", {
      read: () => ({ shown: file.value }),
      ask: (_, sure) => !draftOf(known) || sure("Discard your edit", loss, "Discard"),
      act: () => show(text),
    });
  }

  function drawNotes() {
    const note = (words, label, text) =>
      el(
        "div.note.row",
        null,
        el("span", null, words),
        label && el("button", { type: "button", click: () => replaceWith(text) }, label),
      );
    if (draftOf(known)?.isSent) notes.replaceChildren(note("This file is being deployed."));
    else if (draftOf(known))
      notes.replaceChildren(note("This is your edit, which has not been deployed.", "Discard it…", latest()));
    else if (!stored.Failed || stored.Failed === stored.File) notes.replaceChildren();
    else if (file.value === stored.Failed)
      notes.replaceChildren(
        note("The deployment of this file did not succeed.", stored.File && "Show the last one that did", stored.File),
      );
    else
      notes.replaceChildren(note("The deployment of a later file did not succeed.", "Show that file", stored.Failed));
  }

  /** Reads what the swarm has stored. A draft of the same text is no longer needed. */
  async function readStored(stack) {
    const found = await stackFile(stack);
    for (const text of [found.File, found.Failed]) forgetDrafts(stack, text);
    return found;
  }

  async function deploy() {
    const [stack, starts] = [name.value, isStopped()];
    const body = { File: file.value, Starts: starts };
    function markDrafts(isSent) {
      for (const key of new Set([known, stack]))
        if (draftOf(key)?.text === body.File) keepDraft(key, { ...draftOf(key), isSent });
    }
    async function run({ Digest }) {
      // The page of a new stack appears before its deployment ends, and has to have the file too. It replaces the
      // copy of an earlier attempt, but no edit that was made on that page.
      if (!known && (!draftOf(stack) || draftOf(stack).isCopy))
        keepDraft(stack, { name: stack, text: body.File, isCopy: true });
      [isWaiting, idleLooks] = [true, 0];
      markDrafts(true);
      drawNotes();
      let isAnswered = true;
      try {
        return await changeStack(stack, "deploy", { ...body, Confirmed: Digest });
      } catch (error) {
        isAnswered = error.status !== 0; // otherwise the server goes on without the browser
        if (!known && (await historyOf(stack).catch(() => null))?.Revisions.length) recorded = stack;
        throw error;
      } finally {
        const found = await readStored(stack).catch(() => null); // the draft stays
        if (isAnswered) markDrafts(false);
        isWaiting = false;
        if (known && found) stored = found;
        // A stack that has failed may have no services, and so no link on the home page.
        if (!known && isAnswered && file.value !== found?.File) edited();
        drawNotes();
      }
    }
    const succeeded = await planned(stack, {
      ...(starts
        ? {
            title: `Start ${stack} with this file`,
            verb: "Start",
            words: ["Starting…", "Started with this file.", "The start did not succeed."],
            holds: isStarted,
          }
        : {
            title: `Deploy ${stack}`,
            verb: "Deploy",
            words: ["Deploying…", "Deployed.", "The deployment did not succeed."],
          }),
      note: [
        !known && servicesOf(model, stack).length > 0 && `The stack ${stack} exists already. This file replaces it.`,
        starts && "Then all its services are started.",
      ]
        .filter(Boolean)
        .join(" "),
      plan: () => changeStack(stack, "plan", { ...body, WithDigest: true }),
      run,
    });
    if (succeeded && !known && form.isConnected) location.hash = stackLink(stack);
    return succeeded;
  }

  spot(about, async () => {
    const found = known ? await readStored(known) : await stackFile("new");
    const refusal = found.Refusal;
    if (known) {
      stored = found;
      file.value = draftOf(known)?.text ?? latest();
    }
    form.hidden = Boolean(known) && !file.value;
    opening.hidden = !form.hidden || readOnly || Boolean(refusal);
    deploying.hidden = Boolean(refusal);
    update();
    drawNotes();
    fill(
      about,
      el("p.quiet", null, describeFile(known, found)),
      refusal && !readOnly && el("p.note", null, `${refusal}.`),
    );
  });
  return {
    element: section("Compose file", about, opening, form, result?.element),
    update,
    close: () => closeAll(result, sent),
  };
}

export function settings(context, stack) {
  const form = editor(context, stack);
  const removing = el("div", { hidden: true }, !context.readOnly && removal(context, stack));
  return {
    element: el("div.detail", null, form.element, removing),
    update: form.update,
    showExistence(exists) {
      removing.hidden = !exists;
    },
    close: form.close,
  };
}
