// A stack's Compose file in an editor, and the stack's removal.

import { get, stack as ask, stackFile } from "./api.js";
import { el, fill, plural, section } from "./dom.js";
import { doing, spot, sure } from "./forms.js";
import { outcome, planned } from "./operations.js";
import { servicesOf, stackLink } from "./stackstate.js";
import { isOfStack } from "./volumes.js";

const EXAMPLE = `services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

/** By stack, an edit that was not deployed. It is there again when the user returns to the editor. */
const drafts = new Map();

/** `known`: the stack's name; empty for a new one. */
export function editor({ model, readOnly }, known) {
  let stored = known ? "" : EXAMPLE;
  const about = el("div", null, el("p.quiet", null, "Loading…"));
  const name = el("input", { required: true, pattern: "[A-Za-z0-9][A-Za-z0-9_\\-]*", value: known, autocomplete: "off" });
  const file = el("textarea.file", { rows: 16, spellcheck: "false", "aria-label": "Compose file", wrap: "off", readonly: readOnly, required: true,
    input: () => (file.value === stored ? drafts.delete(known) : drafts.set(known, file.value)) }, drafts.get(known) ?? stored);
  const discard = el("button", { type: "button", click() {
    drafts.delete(known);
    [file.value, restored.hidden] = [stored, true];
  } }, "Discard it");
  const restored = el("div.note.row", { hidden: !drafts.has(known) }, el("span", null, "This is your edit, which has not been deployed."), discard);
  const warnOfLoss = (event) => drafts.has(known) && event.preventDefault();
  addEventListener("beforeunload", warnOfLoss);
  const deploying = el("button.primary", null, "Deploy…");
  const opening = el("button", { type: "button", hidden: true, click: () => {
    [opening.hidden, form.hidden] = [true, false];
    file.focus();
  } }, "Paste a Compose file…");
  const form = el("form.stack", { hidden: Boolean(known), submit: (event) => {
    event.preventDefault();
    doing(deploying, deploy);
  } }, !known && el("label", null, el("span", null, "Name"), name), restored, file, !readOnly && deploying);
  const result = known ? null : outcome(() => name.value);

  async function deploy() {
    const [stack, body] = [name.value, { File: file.value }];
    const succeeded = await planned(stack, { title: `Deploy ${stack}`, verb: "Deploy", words: ["Deploying…", "Deployed.", "The deployment did not succeed."],
      note: !known && servicesOf(model, stack).length > 0 && `The stack ${stack} exists already. This file replaces it.`,
      plan: () => ask(stack, "plan", { ...body, WithDigest: true }), run: (digest) => ask(stack, "deploy", { ...body, Confirmed: digest }) });
    if (succeeded) [stored, restored.hidden] = [body.File, true];
    if (succeeded && drafts.get(known) === body.File) drafts.delete(known);
    if (succeeded && !known && form.isConnected) location.hash = stackLink(stack);
    return succeeded;
  }

  spot(about, async () => {
    const { File, Fallback, Refusal } = await stackFile(known || "new");
    const isForeign = known && !File;
    const refusal = known && Refusal;
    if (known) [stored, file.value] = [File, drafts.get(known) ?? File];
    form.hidden = Boolean(isForeign) && !drafts.has(known);
    opening.hidden = !form.hidden || readOnly || Boolean(refusal);
    deploying.hidden = Boolean(refusal);
    fill(about, el("p.quiet", null, isForeign ? "This stack was deployed from the command line, so its Compose file is in its project. Change it there."
      : known ? "The file that was last deployed from this page. It does not have later rollbacks, or changes from the command line."
        : "shoal deploy reads this file, with the meaning that it has for docker compose up."),
    refusal && !readOnly && el("p.note", null, `${refusal}.`),
    Fallback && !readOnly && el("p.note", null, `${Fallback}, so docker stack deploy reads a file here. It does not keep services with their data, and records no history.`));
  });
  return { element: section("Compose file", about, opening, form, result?.element), close() {
    removeEventListener("beforeunload", warnOfLoss);
    result?.close();
  } };
}

function removal({ model }, stack) {
  async function remove() {
    const services = servicesOf(model, stack);
    const { Volumes, Warnings } = await get("swarm/volumes");
    const volumes = Volumes.filter((volume) => isOfStack(model, volume, stack));
    const lines = [
      el("p", null, `This stops and removes ${plural(services.length, "service")}, and the stack's networks, secrets and configs.`),
      el("ul.going", null, services.map((service) => el("li", null, service.Name))),
      el("p", null, volumes.length ? "This data stays, but gets no further backups:" : "No volume of this stack was found."),
      el("ul.going", null, volumes.map((volume) => el("li", null, `${volume.Name} on ${volume.Node}`))),
      ...Warnings.map((text) => el("p.note", null, text)),
    ];
    if (!await sure(`Remove ${stack}`, lines, "Remove")) return false;
    await ask(stack, "remove", { Services: services.map((service) => service.Name) });
    location.hash = "#/";
    return true;
  }
  const button = el("button.danger", { type: "button", click: () => doing(button, remove) }, "Remove the stack…");
  return el("section.removal", { "aria-label": "Removal" }, el("h2", null, "Removal"),
    el("p", null, "Removes the stack's services, networks, secrets and configs, and a Compose file that is stored here. ",
      "Its volumes stay on their nodes, and its backups in their repository. Files that containers have written outside volumes are lost."),
    el("p.quiet", null, "To delete the volumes too, run ", el("code", null, `shoal rm ${stack} --volumes`), "."), button);
}

export function settings(context, stack) {
  const form = editor(context, stack);
  return { element: el("div.detail", null, form.element, !context.readOnly && removal(context, stack)), close: form.close };
}
