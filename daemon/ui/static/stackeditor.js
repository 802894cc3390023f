// A stack's Compose file in an editor.

import { changeStack, stackFile } from "./api.js";
import { sure } from "./dialogs.js";
import { el, fill, section } from "./dom.js";
import { draftOf, forgetDrafts, keepDraft } from "./drafts.js";
import { doing } from "./forms.js";
import { outcome, planned } from "./operations.js";
import { spot } from "./polling.js";
import { removal } from "./stackremoval.js";
import { servicesOf, stackLink } from "./stackstate.js";

const EXAMPLE = `services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

function describeFile(known, { File, Failed }) {
  if (!known) return "shoal deploy reads this file, with the meaning that it has for docker compose up.";
  if (File || Failed)
    return "The file that was last deployed from this page. It does not have later rollbacks, or changes from the command line.";
  return draftOf(known)
    ? "No deployment from this page has ended yet."
    : "This stack was deployed from the command line, so its Compose file is in its project. Change it there.";
}

/** `known`: the stack's name; empty for a new one. */
export function editor({ model, readOnly }, known) {
  let stored = { File: known ? "" : EXAMPLE, Failed: "" };
  const latest = () => stored.Failed || stored.File;
  const [about, notes] = [el("div", null, el("p.quiet", null, "Loading…")), el("div")];
  const name = el("input", {
    required: true,
    pattern: "[A-Za-z0-9][A-Za-z0-9_\\-]*",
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
    !readOnly && deploying,
  );
  const result = known ? null : outcome(() => name.value);

  function edited() {
    const isStored = [stored.File, stored.Failed, ""].includes(file.value);
    keepDraft(known, isStored ? null : { name: name.value, text: file.value });
  }

  function show(text) {
    file.value = text;
    edited();
    drawNotes();
    file.focus();
  }

  async function replaceWith(text) {
    if (
      !draftOf(known) ||
      (await sure(
        "Discard your edit",
        el("p", null, "It has not been deployed, and is stored nowhere else."),
        "Discard",
      ))
    )
      show(text);
  }

  function drawNotes() {
    const note = (words, label, text) =>
      el(
        "div.note.row",
        null,
        el("span", null, words),
        label && el("button", { type: "button", click: () => replaceWith(text) }, label),
      );
    if (draftOf(known))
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
    const [stack, body] = [name.value, { File: file.value }];
    async function run({ Digest }) {
      // The page of a new stack appears before its deployment ends, and has to have the file too. It replaces the
      // copy of an earlier attempt, but no edit that was made on that page.
      if (!known && (!draftOf(stack) || draftOf(stack).isCopy))
        keepDraft(stack, { name: stack, text: body.File, isCopy: true });
      try {
        return await changeStack(stack, "deploy", { ...body, Confirmed: Digest });
      } finally {
        const found = await readStored(stack).catch(() => null); // the draft stays
        if (known && found) stored = found;
        if (known) drawNotes();
        else if (file.value !== found?.File) edited(); // a stack that has failed may have no services, and so no link
      }
    }
    const succeeded = await planned(stack, {
      title: `Deploy ${stack}`,
      verb: "Deploy",
      words: ["Deploying…", "Deployed.", "The deployment did not succeed."],
      note:
        !known && servicesOf(model, stack).length > 0 && `The stack ${stack} exists already. This file replaces it.`,
      plan: () => changeStack(stack, "plan", { ...body, WithDigest: true }),
      run,
    });
    if (succeeded && !known && form.isConnected) location.hash = stackLink(stack);
    return succeeded;
  }

  spot(about, async () => {
    const found = known ? await readStored(known) : await stackFile("new");
    const refusal = known && found.Refusal;
    if (known) {
      stored = found;
      file.value = draftOf(known)?.text ?? latest();
    }
    form.hidden = Boolean(known) && !file.value;
    opening.hidden = !form.hidden || readOnly || Boolean(refusal);
    deploying.hidden = Boolean(refusal);
    drawNotes();
    fill(
      about,
      el("p.quiet", null, describeFile(known, found)),
      refusal && !readOnly && el("p.note", null, `${refusal}.`),
      found.Fallback &&
        !readOnly &&
        el(
          "p.note",
          null,
          `${found.Fallback}, so docker stack deploy reads a file here. It does not keep services with their data, and records no history.`,
        ),
    );
  });
  return { element: section("Compose file", about, opening, form, result?.element), close: () => result?.close() };
}

export function settings(context, stack) {
  const form = editor(context, stack);
  return {
    element: el("div.detail", null, form.element, !context.readOnly && removal(context, stack)),
    close: form.close,
  };
}
