// A new service, or a new container of this host, by the settings that matter to most.

import { Refused, change, get, pull } from "./api.js";
import { el, fill, section } from "./dom.js";
import { doing, spot } from "./forms.js";

/** A command's words, as a shell splits them. */
export function words(text) {
  return [...text.matchAll(/(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|[^\s"'\\])+/g)].map(([word]) =>
    word.replace(/"((?:\\.|[^"\\])*)"|'([^']*)'|\\(.)/g, (_, double, single, other) => double?.replace(/\\(.)/g, "$1") ?? single ?? other));
}

/** `8080:80, 53:53/udp` as lists: published port, port of the container, protocol. Throws for anything else. */
export function ports(text) {
  return text.split(/[\s,]+/).filter(Boolean).map((each) => {
    const found = /^(?:(\d{1,5}):)?(\d{1,5})(?:\/(tcp|udp|sctp))?$/.exec(each);
    if (!found) throw new Error(`Invalid port ${each}. Example: 8080:80 publishes port 80 of the container as 8080`);
    return [Number(found[1] ?? 0), Number(found[2]), found[3] ?? "tcp"];
  });
}

/** Lines like `data:/var/lib/data` or `/srv:/srv:ro`. */
export function mounts(text) {
  return lines(text).map((each) => {
    const [source, target, mode] = each.split(":");
    if (!target?.startsWith("/")) throw new Error(`Invalid mount ${each}. Example: data:/var/lib/data mounts the volume data`);
    return { Type: source.startsWith("/") ? "bind" : "volume", Source: source, Target: target, ReadOnly: mode === "ro" };
  });
}

const lines = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);

/** What the API wants for a service, from the form's values. */
export function serviceOf({ name, image, command, published, environment, volumes, network, replicas }) {
  return {
    Name: name,
    TaskTemplate: {
      ContainerSpec: { Image: image, Args: words(command), Env: lines(environment), Mounts: mounts(volumes) },
      Networks: network ? [{ Target: network }] : [],
    },
    Mode: { Replicated: { Replicas: Number(replicas) } },
    EndpointSpec: { Ports: ports(published).map(([from, to, protocol]) =>
      ({ PublishedPort: from, TargetPort: to, Protocol: protocol, PublishMode: "ingress" })) },
  };
}

export function containerOf({ image, command, published, environment, volumes, network }) {
  const open = ports(published);
  return {
    Image: image,
    Cmd: command.trim() ? words(command) : null,
    Env: lines(environment),
    ExposedPorts: Object.fromEntries(open.map(([, to, protocol]) => [`${to}/${protocol}`, {}])),
    HostConfig: {
      Mounts: mounts(volumes),
      NetworkMode: network || "default",
      RestartPolicy: { Name: "unless-stopped" },
      PortBindings: Object.fromEntries(open.map(([from, to, protocol]) => [`${to}/${protocol}`, [{ HostPort: from ? String(from) : "" }]])),
    },
  };
}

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

  fill(head, el("p.path", null, ofSwarm ? el("a", { href: "#/" }, "Swarm") : el("a", { href: "#/host" }, "Host"), ` / New ${kind}`),
    el("h1", null, `A new ${kind}`));
  spot(head, async () => {
    const wanted = ofSwarm ? (each) => each.Scope === "swarm" && !each.Ingress : (each) => each.Scope === "local" && each.Name !== "bridge";
    network.append(...(await get("networks")).filter(wanted).map((each) => el("option", { value: each.Name }, each.Name)));
  });
  return { title: `New ${kind}`, close() {}, update() {}, element: el("div.detail", null, head, section("Settings", el("form.create", {
    submit: (event) => {
      event.preventDefault();
      doing(button, make);
    },
  }, row("name", "Name", line({ required: ofSwarm })), row("image", "Image", line({ required: true, placeholder: "nginx:alpine" })),
  row("command", "Command (optional)", line()), ofSwarm && row("replicas", "Tasks", el("input", { type: "number", min: 0, value: 1, required: true })),
  row("published", "Ports", line({ placeholder: "8080:80, 53:53/udp" })), row("network", "Network", network),
  row("environment", "Environment", area("NAME=value")), row("volumes", "Volumes and directories", area("data:/var/lib/data")), button))) };
}
