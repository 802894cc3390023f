// A new service, or a new container of this host, by the settings that matter to most.

import { change, get, pull, Refused } from "./api.js";
import { el, fill, section } from "./dom.js";
import { doing } from "./forms.js";
import { spot } from "./polling.js";
import { containerOf, serviceOf } from "./specs.js";

/** `#/create/service` and `#/create/container`. */
export function create(_, kind) {
  const ofSwarm = kind === "service";
  const head = el("div");
  const inputs = {};
  const row = (key, text, input) => {
    inputs[key] = input;
    return el("label", null, el("span", null, text), input);
  };
  const line = (more = {}) => el("input", { type: "text", autocomplete: "off", spellcheck: "false", ...more });
  const area = (placeholder) => el("textarea", { rows: 3, spellcheck: "false", placeholder });
  const network = el("select", null, el("option", { value: "" }, ofSwarm ? "none" : "the default bridge"));
  const button = el("button", { type: "submit" }, "Create");

  async function make() {
    const values = Object.fromEntries(Object.entries(inputs).map(([key, input]) => [key, input.value.trim()]));
    if (ofSwarm) {
      const { ID } = await change("services/create", {}, serviceOf(values));
      location.hash = `#/service/${ID}`;
      return;
    }
    const made = () => change("containers/create", values.name ? { name: values.name } : {}, containerOf(values));
    const { Id } = await made().catch(async (error) => {
      if (!(error instanceof Refused) || !/No such image/i.test(error.message)) throw error;
      await pull(values.image);
      return made();
    });
    await change(`containers/${Id}/start`);
    location.hash = `#/container/${Id}`;
  }

  fill(
    head,
    el(
      "p.path",
      null,
      ofSwarm ? el("a", { href: "#/" }, "Swarm") : el("a", { href: "#/host" }, "Host"),
      ` / New ${kind}`,
    ),
    el("h1", null, `A new ${kind}`),
  );
  spot(head, async () => {
    const wanted = ofSwarm
      ? (each) => each.Scope === "swarm" && !each.Ingress
      : (each) => each.Scope === "local" && each.Name !== "bridge";
    network.append(
      ...(await get("networks")).filter(wanted).map((each) => el("option", { value: each.Name }, each.Name)),
    );
  });
  return {
    title: `New ${kind}`,
    close() {},
    update() {},
    element: el(
      "div.detail",
      null,
      head,
      section(
        "Settings",
        el(
          "form.create",
          {
            submit: (event) => {
              event.preventDefault();
              doing(button, make);
            },
          },
          row("name", "Name", line({ required: ofSwarm })),
          row("image", "Image", line({ required: true, placeholder: "nginx:alpine" })),
          row("command", "Command (optional)", line()),
          ofSwarm && row("replicas", "Tasks", el("input", { type: "number", min: 0, value: 1, required: true })),
          row("published", "Ports", line({ placeholder: "8080:80, 53:53/udp" })),
          row("network", "Network", network),
          row("environment", "Environment", area("NAME=value")),
          row("volumes", "Volumes and directories", area("data:/var/lib/data")),
          button,
        ),
      ),
    ),
  };
}
