// The view that an address names.

import { alerts } from "./alerts.js";
import { container } from "./container.js";
import { create } from "./create.js";
import { data } from "./data.js";
import { el } from "./dom.js";
import { history as historyPage } from "./history.js";
import { host } from "./host.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { payloads } from "./secrets.js";
import { service } from "./service.js";
import { stack } from "./stack.js";
import { task } from "./task.js";

/** It becomes a part of the API's paths. */
const NAME = /^[A-Za-z0-9][A-Za-z0-9_.-]*$/;
const LISTS = new Map(Object.entries({ host, payloads, volumes: data, alerts, history: historyPage }));
const OBJECTS = new Map(Object.entries({ service, node, task, container, stack }));

function notice(title, text) {
  const element = el(
    "div.stranger",
    null,
    el("h1", null, title),
    el("p", null, text, " ", el("a", { href: "#/" }, "Go to the home page")),
  );
  return { title, element, update() {} };
}

/** An address may have the name of a service or a node, as commands do. */
function idOf(objects, kind, name) {
  if (!Object.hasOwn(objects, kind) || objects[kind].has(name)) return undefined;
  return [...objects[kind].values()].find((each) => each.Name === name)?.ID;
}

export function viewOf(context, hash) {
  const [name, first = "", ...rest] = hash.replace(/^#\/?/, "").split("/");
  if (!name) return (context.model.alone === null ? overview : host)(context);
  if (name === "alerts" && context.reader) return notice("Not for readers", "Only administrators can see alerts.");
  if (LISTS.has(name)) return LISTS.get(name)(context);
  const id = idOf({ service: context.model.services, node: context.model.nodes }, name, first);
  if (id) history.replaceState(null, "", `#/${name}/${id}`);
  if (OBJECTS.has(name) && NAME.test(first)) return OBJECTS.get(name)(context, id ?? first, ...rest);
  const isNew = (name === "stack" && !first) || (name === "create" && ["service", "container"].includes(first));
  if (!isNew) return notice("Page not found", "The web UI has no page at this address.");
  if (context.readOnly) return notice("Read-only session", "This session cannot create anything.");
  return name === "stack" ? stack(context) : create(context, first);
}
