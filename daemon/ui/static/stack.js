// A stack: its compose file in an editor, what a deployment would change, and how to remove it all.

import { stack as ask, stackFile } from "./api.js";
import { el, fill, plural, section } from "./dom.js";
import { doing, spot, sure } from "./forms.js";

const EXAMPLE = `version: "3.8"
services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

export function stack({ model, readOnly }, given = "") {
  const known = decodeURIComponent(given);
  const [head, plan, services] = [el("div"), el("div", { role: "status" }), el("div")];
  const name = el("input", { required: true, pattern: "[A-Za-z0-9][A-Za-z0-9_\\-]*", value: known, readonly: Boolean(known), autocomplete: "off" });
  const file = el("textarea.file", { rows: 16, spellcheck: "false", "aria-label": "Compose file", wrap: "off", readonly: readOnly });
  const [looking, deploying] = ["Preview changes", "Deploy"].map((text) => el("button", { type: "submit" }, text));
  const here = () => [...model.services.values()].filter((each) => each.Stack === (known || name.value));

  async function deploy() {
    await ask(name.value, "deploy", file.value);
    fill(plan, el("p", null, "Deployed."));
    if (!known) location.hash = `#/stack/${name.value}`;
  }

  async function look() {
    const lines = await ask(name.value, "plan", file.value);
    fill(plan, lines.length ? el("pre.plan", null, lines.join("\n")) : el("p", null, "Nothing would change."));
  }

  const removing = el("button.danger", { type: "button", click: () => doing(removing, async () => {
    const lines = [el("p", null, `${plural(here().length, "service")} of the stack ${known} would be removed, with the networks, secrets and configs that belong to it. Volumes stay.`),
      el("ul.going", null, here().map((each) => el("li", null, each.Name)))];
    if (!await sure("Remove the stack", lines, "Remove")) return;
    await ask(known, "remove");
    location.hash = "#/";
  }) }, "Remove the stack…");

  const form = el("form.stack", { submit: (event) => {
    event.preventDefault();
    doing(event.submitter, event.submitter === deploying ? deploy : look);
  } }, el("label", null, el("span", null, "Name"), name), file,
  !readOnly && el("p.row", null, looking, deploying, known && removing), plan);

  spot(head, async () => {
    file.value = known ? await stackFile(known) : EXAMPLE;
    if (known && !file.value) {
      file.placeholder = "This stack was not deployed from this page. Paste its compose file here to change it.";
    }
  });

  return { title: "Stack", close() {}, update() {
    const found = here();
    fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Stack"), el("h1", null, known || "A new stack"));
    fill(services, el("ul.plain", null, found.map((each) => el("li", null, el("a", { href: `#/service/${each.ID}` }, each.Name)))),
      !found.length && el("p.quiet", null, "No services yet."));
  }, element: el("div.detail", null, head, section("Compose file", form), known && section("Services", services)) };
}
