// Secrets and configs of the swarm: who uses them, new ones, and how to remove each.

import { change, get } from "./api.js";
import { removing } from "./dialogs.js";
import { el, fill, section, table } from "./dom.js";
import { before } from "./format.js";
import { doing } from "./forms.js";
import { polled } from "./polling.js";

const REFRESH_MS = 5000;
const STACK = "com.docker.stack.namespace";
/** The label of the versions that `shoal deploy` makes. */
const VERSION_OF = "com.docker.stack.source";

/** The names of the secrets for a service's backups and certificates, each also with the prefix of its stack. */
function secretsNamedBy(labels) {
  const names = Object.entries(labels)
    .filter(([label]) => label.startsWith("shoal."))
    .map(([label, value]) => (label === "shoal.backup.secret" ? value : /^(?:secret|dns):(.+)/.exec(value)?.[1]))
    .filter(Boolean);
  return names.flatMap((name) => [name, `${labels["com.docker.stack.namespace"]}_${name}`]);
}

/** The managers keep a version while a revision of its stack names it. Its name ends with a hash, so no other text has it. */
async function listNeededForRollbacks(unused, services) {
  const stacks = new Set(services.map(({ Spec }) => Spec.Labels?.[STACK]));
  const versions = unused.filter(({ Spec: { Labels = {} } }) => Labels[VERSION_OF] && stacks.has(Labels[STACK]));
  const needed = [];
  for (const [stack, own] of Map.groupBy(versions, ({ Spec }) => Spec.Labels[STACK])) {
    const history = JSON.stringify(await get(`swarm/stacks/${encodeURIComponent(stack)}/revisions`, { specs: 1 }));
    needed.push(...own.filter(({ Spec }) => history.includes(Spec.Name)));
  }
  return needed;
}

export function payloads({ readOnly }) {
  const [head, list] = [el("div"), el("div")];
  const kind = el(
    "select",
    null,
    ["secret", "config"].map((each) => el("option", { value: each }, each)),
  );
  const name = el("input", { type: "text", required: true, autocomplete: "off" });
  const data = el("textarea", { rows: 5, required: true, spellcheck: "false" });
  const button = el("button", { type: "submit" }, "Create");

  async function load() {
    const [secrets, configs, services] = await Promise.all(["secrets", "configs", "services"].map((each) => get(each)));
    const [users, earlier] = [new Map(), new Map()];
    for (const {
      Spec: {
        Name,
        Labels = {},
        TaskTemplate: { ContainerSpec: container },
      },
    } of services) {
      const mounted = [...(container?.Secrets ?? []), ...(container?.Configs ?? [])].map(
        (used) => used.SecretID ?? used.ConfigID,
      );
      const named = secretsNamedBy(Labels);
      for (const id of new Set([
        ...mounted,
        ...secrets.filter((each) => named.includes(each.Spec.Name)).map((each) => each.ID),
      ])) {
        users.set(id, [...(users.get(id) ?? []), Name]);
      }
    }
    for (const { ID, Spec } of configs) {
      if (Spec.Labels?.["shoal.stack.file"])
        users.set(ID, [
          `the stack ${Spec.Labels["com.docker.stack.namespace"]}, as its Compose file`,
          ...(users.get(ID) ?? []),
        ]);
    }
    const unused = [...secrets, ...configs].filter(({ ID }) => !users.has(ID));
    for (const { ID, Spec } of await listNeededForRollbacks(unused, services))
      users.set(ID, [`the stack ${Spec.Labels[STACK]}, for a rollback`]);
    for (const { Spec, PreviousSpec } of services) {
      const { Secrets = [], Configs = [] } = PreviousSpec?.TaskTemplate.ContainerSpec ?? {};
      for (const id of [...Secrets, ...Configs].map((used) => used.SecretID ?? used.ConfigID))
        if (!users.has(id)) earlier.set(id, `nobody, but a rollback of ${Spec.Name} needs it`);
    }
    const rows = [...secrets.map((each) => ["secret", each]), ...configs.map((each) => ["config", each])];
    fill(
      list,
      table(
        "Secrets and configs",
        ["Name", "Kind", "Created", "Used by", ""],
        rows.map(([what, { ID, Spec, CreatedAt }]) => [
          Spec.Name,
          what,
          before(Date.parse(CreatedAt) / 1000),
          users.get(ID)?.join(", ") ?? earlier.get(ID) ?? "nobody",
          !readOnly && !users.has(ID) ? removing(Spec.Name, `${what}s/${ID}`, load) : "",
        ]),
        { empty: "No secrets or configs." },
      ),
    );
  }

  async function make() {
    const bytes = new TextEncoder().encode(data.value);
    await change(
      `${kind.value}s/create`,
      {},
      { Name: name.value, Data: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) },
    );
    [name.value, data.value] = ["", ""];
    await load();
  }

  fill(
    head,
    el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Secrets and configs"),
    el("h1", null, "Secrets and configs"),
  );
  const poll = polled(list, REFRESH_MS, load);
  return {
    title: "Secrets and configs",
    close: poll.close,
    update() {},
    element: el(
      "div.detail",
      null,
      head,
      section("Secrets and configs", list),
      !readOnly &&
        section(
          "New secret or config",
          el(
            "form.create",
            {
              submit: (event) => {
                event.preventDefault();
                doing(button, make);
              },
            },
            el("label", null, el("span", null, "Kind"), kind),
            el("label", null, el("span", null, "Name"), name),
            el("label", null, el("span", null, "Content"), data),
            button,
          ),
        ),
    ),
  };
}
