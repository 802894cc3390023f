// The view that an address names.

import { alerts } from "./alerts.js";
import { container } from "./container.js";
import { create } from "./create.js";
import { el } from "./dom.js";
import { history as historyPage } from "./history.js";
import { host } from "./host.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { payloads } from "./secrets.js";
import { service } from "./service.js";
import { stack } from "./stack.js";
import { task } from "./task.js";
import { volumes } from "./volumes.js";

/** It becomes a part of the API's paths. */
const NAME = /^[A-Za-z0-9][A-Za-z0-9_.-]*$/;
const LISTS = new Map(Object.entries({ host, payloads, volumes, alerts, history: historyPage }));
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

export function viewOf(context, hash) {
  const [name, first = "", ...rest] = hash.replace(/^#\/?/, "").split("/");
  if (!name) return (context.model.alone === null ? overview : host)(context);
  if (LISTS.has(name)) return LISTS.get(name)(context);
  if (OBJECTS.has(name) && NAME.test(first)) return OBJECTS.get(name)(context, first, ...rest);
  const isNew = (name === "stack" && !first) || (name === "create" && ["service", "container"].includes(first));
  if (!isNew) return notice("Page not found", "The web UI has no page at this address.");
  if (context.readOnly) return notice("Read-only session", "This session cannot create anything.");
  return name === "stack" ? stack(context) : create(context, first);
}
