// A stack: its compose file in an editor, what a deployment would change, its history, and how to remove it all.

import { get, stack as ask, stackFile } from "./api.js";
import { dateTime, el, fill, plural, section, table } from "./dom.js";
import { doing, spot, sure } from "./forms.js";

const EXAMPLE = `services:
  web:
    image: nginx:alpine
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

const HISTORY_MS = 3000;

function revisions(name, { Lock, Revisions }) {
  const rows = Revisions.toReversed().map((each) => [String(each.Number),
    el("time", { datetime: each.Time, title: each.Time }, dateTime(Date.parse(each.Time) / 1000)), each.User, each.Commit,
    each.Result + (each.RollbackTo ? ` (rollback to ${each.RollbackTo})` : ""), each.Changed.join(", ")]);
  return [Lock && el("p", null, `${Lock.Holder} is deploying this stack.`),
    table("Revisions", ["Revision", "Time", "User", "Commit", "Result", "Changed services"], rows, { empty: "No deployments are recorded." }),
    rows.length > 1 && el("p.quiet", null, "To return to a revision, run ", el("code", null, `shoal rollback ${name} REVISION`), ".")];
}

export function stack({ model, readOnly }, given = "") {
  const known = decodeURIComponent(given);
  const [head, plan, services] = [el("div"), el("div", { role: "status" }), el("div")];
  const [reader, history] = [el("p.quiet"), el("div.history")];
  const name = el("input", { required: true, pattern: "[A-Za-z0-9][A-Za-z0-9_\\-]*", value: known, readonly: Boolean(known), autocomplete: "off" });
  const file = el("textarea.file", { rows: 16, spellcheck: "false", "aria-label": "Compose file", wrap: "off", readonly: readOnly });
  const [looking, deploying] = ["Preview changes", "Deploy"].map((text) => el("button", { type: "submit" }, text));
  const here = () => [...model.services.values()].filter((each) => each.Stack === (known || name.value));

  async function deploy() {
    fill(plan, el("p", null, "Deploying…"));
    const lines = await ask(name.value, "deploy", file.value).finally(() => fill(plan));
    fill(plan, el("p", null, "Deployed."), lines && el("pre.plan", null, lines.join("\n")));
    if (!known) location.hash = `#/stack/${name.value}`;
  }

  async function look() {
    const lines = await ask(name.value, "plan", file.value);
    fill(plan, el("pre.plan", null, lines.join("\n")));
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
  } }, el("label", null, el("span", null, "Name"), name), file, reader,
  !readOnly && el("p.row", null, looking, deploying, known && removing), plan);

  spot(head, async () => {
    if (!known) file.value = EXAMPLE;
    const { File, Fallback } = await stackFile(known || "new");
    if (known) file.value = File;
    fill(reader, Fallback
      ? `docker stack deploy reads this file. It does not keep services with their data, and records no history. ${Fallback}.`
      : "shoal deploy reads this file, with the meaning that it has for docker compose up.");
    if (known && !file.value) {
      file.placeholder = "This stack was not deployed from this page. Paste its compose file here to change it.";
    }
  });

  const follow = () => spot(history, async () => fill(history, ...revisions(known, await get(`swarm/stacks/${encodeURIComponent(known)}/revisions`))));
  const timer = known && setInterval(follow, HISTORY_MS);
  if (known) follow();

  return { title: "Stack", close() { clearInterval(timer); }, update() {
    const found = here();
    fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Stack"), el("h1", null, known || "A new stack"));
    fill(services, el("ul.plain", null, found.map((each) => el("li", null, el("a", { href: `#/service/${each.ID}` }, each.Name)))),
      !found.length && el("p.quiet", null, "No services yet."));
  }, element: el("div.detail", null, head, section("Compose file", form), known && section("Services", services), known && section("History", history)) };
}
