// The first glance: is all well, what is wrong and why, how each stack is, where everything runs, what happens.

import { get } from "./api.js";
import { el, fill, section } from "./dom.js";
import { drainWatch } from "./drainwatch.js";
import { Events } from "./events.js";
import { plural } from "./format.js";
import { byName, nothing } from "./model.js";
import { legend, Picture } from "./picture.js";
import { polled } from "./polling.js";
import { serviceCells, urlLink } from "./servicecells.js";
import { stackLink, stackState } from "./stackstate.js";
import { troubleList } from "./troubles.js";

const TROUBLES_MAX = 8;
const URLS_MAX = 2;
const FAILURES_MS = 10000;

export function overview({ model, readOnly }) {
  const picture = new Picture(model);
  const health = el("div");
  const problems = troubleList(TROUBLES_MAX);
  let records = new Map(); // of the timeline, by service
  const failures = polled(el("div"), FAILURES_MS, async (signal) => {
    const known = records;
    records = new Map((await get("swarm/timeline", { limit: 0 }, signal)).Services.map((each) => [each.ID, each]));
    update({ ...nothing(), services: new Set([...known.keys(), ...records.keys()]) });
  });
  const waiting = drainWatch(model, drawHealth);
  const [services, cards] = [el("div"), el("div")];
  const events = new Events(model, { routine: false });
  const filter = el("input", {
    type: "search",
    placeholder: "Filter",
    "aria-label": "Filter stacks, nodes and services by name",
    input: () => update({ ...nothing(), all: true }),
  });
  const asText = el(
    "button",
    {
      "aria-pressed": "false",
      click: () => {
        const wanted = asText.getAttribute("aria-pressed") !== "true";
        asText.setAttribute("aria-pressed", wanted);
        picture.asText(wanted);
      },
    },
    "As a table",
  );
  const rows = new Map();
  const stacks = new Map(); // their headings
  const body = el("tbody");
  const list = el(
    "table.services",
    null,
    el("caption.hidden", null, "Services"),
    el(
      "thead",
      null,
      el(
        "tr",
        null,
        ["Service", "Tasks", "Routes and ports", "Image", ""].map((head) => el("th", { scope: "col" }, head)),
      ),
    ),
    body,
  );

  function point(event) {
    const row = event.target.closest?.("tr[data-id]");
    picture.point(event.type === "mouseleave" || event.type === "focusout" ? null : (row?.dataset.id ?? null));
  }
  for (const kind of ["mouseover", "mouseleave", "focusin", "focusout"]) body.addEventListener(kind, point);

  function drawServices(touched, words) {
    const shown = [...model.services.values()]
      .filter((service) => service.Name.toLowerCase().includes(words))
      .sort((one, other) => byName(one.Stack, other.Stack) || byName(one.Name, other.Name));
    for (const service of shown) {
      if (!rows.has(service.ID)) rows.set(service.ID, el("tr", { "data-id": service.ID }));
      else if (!touched.all && !touched.services.has(service.ID) && !service.Urls.length) continue; // others can take a URL
      fill(rows.get(service.ID), ...serviceCells(model, service, records.get(service.ID)));
    }
    for (const id of rows.keys()) if (!model.services.has(id)) rows.delete(id);
    const wanted = shown.flatMap((service, at) => [
      ...(service.Stack && service.Stack !== shown[at - 1]?.Stack ? [heading(service.Stack)] : []),
      rows.get(service.ID),
    ]);
    if (wanted.length !== body.children.length || wanted.some((row, at) => body.children[at] !== row))
      body.replaceChildren(...wanted);
    if (!shown.length)
      fill(services, el("p.quiet", null, words ? "No service matches the filter." : "No services yet."));
    else if (services.firstChild !== list) services.replaceChildren(list);
  }

  function heading(stack) {
    if (!stacks.has(stack))
      stacks.set(
        stack,
        el(
          "tr.stack",
          null,
          el("th", { colspan: 5, scope: "rowgroup" }, el("a", { href: stackLink(stack) }, `Stack ${stack}`)),
        ),
      );
    return stacks.get(stack);
  }

  function drawStacks(words) {
    const troubles = model.troubles();
    const names = new Set(
      [...model.services.values()]
        .filter((service) => service.Stack && service.Name.toLowerCase().includes(words))
        .map((service) => service.Stack),
    );
    fill(
      cards,
      names.size
        ? el(
            "ul.stacks",
            null,
            [...names].sort(byName).map((name) => card(model, name, stackState(model, name, null, troubles))),
          )
        : el(
            "p.quiet",
            null,
            words ? "No stack matches the filter." : "No stacks yet. shoal deploy creates one from a Compose file.",
          ),
    );
  }

  function drawHealth() {
    const troubles = model.troubles();
    fill(health, verdict(model, troubles, waiting.services().length));
    problems.show(troubles);
  }

  function update(touched) {
    const words = filter.value.trim().toLowerCase();
    drawHealth();
    drawStacks(words);
    picture.update(touched, words);
    drawServices(touched, words);
    events.update();
  }

  const element = el(
    "div.overview",
    null,
    el("h1.hidden", null, "The swarm"),
    el("div.health", { role: "status" }, health, problems.element),
    el(
      "section",
      { "aria-label": "Stacks" },
      el(
        "div.row",
        null,
        el("h2", null, "Stacks"),
        filter,
        !readOnly && el("a.button", { href: "#/stack" }, "Deploy a stack…"),
      ),
      cards,
    ),
    el(
      "section.picture",
      { "aria-label": "Nodes" },
      el("div.row", null, el("h2", null, "Nodes"), asText),
      picture.element,
      legend(),
    ),
    section(
      "Services",
      services,
      el(
        "p.row",
        null,
        !readOnly && el("a.button", { href: "#/create/service" }, "New service…"),
        el("a.button", { href: "#/payloads" }, "Secrets and configs"),
      ),
    ),
    el(
      "aside",
      { "aria-label": "Events" },
      el("div.row", null, el("h2", null, "Events"), el("a", { href: "#/history" }, "History")),
      events.element,
    ),
  );
  const timer = setInterval(() => picture.settle(), 2000);
  return {
    element,
    update,
    title: "Swarm",
    close: () => {
      picture.close();
      failures.close();
      waiting.close();
      clearInterval(timer);
    },
  };
}

/** `waiting`: how many services wait for a drained node. */
function verdict(model, troubles, waiting) {
  const [bad, warned, busy] = ["bad", "warn", "busy"].map(
    (tone) => troubles.filter((trouble) => trouble.tone === tone).length,
  );
  const running = [...model.services.values()].reduce(
    (sum, service) => sum + model.standing(service).counts.running,
    0,
  );
  const drained = [...model.nodes.values()].filter((node) => node.Availability === "drain").length;
  const size = `${plural(model.nodes.size, "node")}${drained ? ` (${drained} drained)` : ""}, ${plural(model.services.size, "service")}, ${plural(running, "task")} running`;
  const waits = `${plural(waiting, "service waits", "services wait")} for a drained node`;
  const progress = `${plural(busy, "service is", "services are")} in progress`;
  const [, tone, head] = [
    [bad, "bad", `${plural(bad, "thing needs", "things need")} attention${waiting ? `, and ${waits}` : ""}`],
    [model.isOutdated(), "gone", "State unknown"],
    [waiting, "warn", waits],
    [warned, "warn", `${plural(warned, "warning")}${busy ? `, and ${progress}` : ""}`],
    [busy, "busy", progress],
    [!model.status, "busy", "Checking…"],
    [true, "good", "No problems"],
  ].find(([applies]) => applies);
  return el(`p.verdict.${tone}`, null, el("b", null, head), " ", el("span", null, size));
}

function card(model, name, { services, tone, words, size }) {
  const urls = services.flatMap((service) => service.Urls.map((url) => urlLink(model, service, url)));
  return el(
    `li.${tone}`,
    { "data-key": name },
    el("a.name", { href: stackLink(name) }, name),
    el(`p.verdict.${tone}`, null, el("b", null, words)),
    el("small", null, size),
    urls.slice(0, URLS_MAX),
    urls.length > URLS_MAX && el("small", null, `and ${urls.length - URLS_MAX} more`),
  );
}
