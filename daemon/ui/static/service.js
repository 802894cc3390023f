// One service: its tasks, usage, volumes, timeline and output. Of a removed one, its history.

import { get } from "./api.js";
import { changes as userChanges } from "./changes.js";
import { el, facts, fill, meter, section, table } from "./dom.js";
import { before, dateTime, image, percent, plural, seconds } from "./format.js";
import { httpSection } from "./httproutes.js";
import { keptLog, servicesLog } from "./logsources.js";
import { logViewer } from "./logviewer.js";
import { updateOf } from "./model.js";
import { closeAll, polled, spot } from "./polling.js";
import { errorShare, rates } from "./rates.js";
import { runs } from "./runs.js";
import { serviceActions } from "./serviceactions.js";
import { differences } from "./specdiff.js";
import { stackLink } from "./stackstate.js";
import { taskTable } from "./tasktable.js";
import { linkOf, timeline, timeOf } from "./timeline.js";
import { volumeList } from "./volumes.js";

const HTTP_POLL_MS = 5000;
const RECENT_FAILURE_S = 900;
const RECENT_REQUESTS_S = 300;
const NOTABLE_ERRORS = 0.05;

export function service(context, id) {
  const element = el("div");
  let [view, exists] = [null, null];
  return {
    element,
    title: "Service",
    close: () => view?.close(),
    update(touched) {
      const now = context.model.services.has(id);
      if (now !== exists && (now || context.model.whole)) {
        view?.close();
        [view, exists] = [now ? existing(context, id) : removed(id), now];
        element.replaceChildren(view.element);
      }
      view?.update(touched);
    },
  };
}

const path = (...middle) => el("p.path", null, el("a", { href: "#/" }, "Swarm"), ...middle, " / Service");

/** How often the tasks have failed, and the way to the log of the first. `record`: from the timeline. */
function failureFacts(record, restarted) {
  const { Failures = 0, Exits = 0, FirstFailure: first, LastFailure: last } = record ?? {};
  return facts([
    ["Failed tasks", String(Failures)],
    [
      "Restarts",
      restarted && Failures + Exits > 0
        ? `${Failures + Exits}${Exits ? `, ${Exits} of them after exit status 0` : ""}`
        : null,
    ],
    [
      "First failure",
      first && [timeOf(first.Time), `: ${first.Reason} `, el("a.more", { href: linkOf(first) }, "Its log")],
    ],
    ["Last failure", last && timeOf(last)],
  ]);
}

function removed(id) {
  const [head, failures, room] = [el("div"), el("div"), el("div")];
  let charts = null;
  const output = logViewer(id);
  output.show(keptLog({ services: id }));
  const past = timeline({ service: id }, ({ Services: [record] }) => {
    fill(
      head,
      path(" / ", el("a", { href: "#/history" }, "History")),
      el("h1", null, record?.Name ?? id),
      el("p.verdict.gone", { role: "status" }, el("b", null, record ? "This service was removed" : "No such service")),
    );
    fill(failures, failureFacts(record, false));
    if (!record || charts) return;
    charts = rates({ service: id });
    room.append(charts.element);
  });
  fill(head, el("p.quiet", null, "Loading…"));
  return {
    update() {},
    close: () => closeAll(output, past, charts),
    element: el(
      "div.detail",
      null,
      head,
      section("Failures", failures),
      past.element,
      section("Log", output.element),
      room,
    ),
  };
}

function existing(context, id) {
  const { model, readOnly, reader } = context;
  const [head, tasks, failures, http, storage, about, changes] = Array.from({ length: 7 }, () => el("div"));
  const spec = el("pre.spec", { tabindex: 0 });
  let [record, volumes, rollback] = [null, null, null];
  let [asked, errors, closed] = [0, 0, false];

  async function load() {
    const turn = ++asked;
    const found = await get(`services/${id}`);
    const places = await networks(found);
    if (turn !== asked || closed) return;
    actions?.show(found);
    const template = found.Spec.TaskTemplate;
    const ports = (found.Endpoint?.Ports ?? []).map(
      (port) =>
        `${port.PublishedPort ?? "?"} → ${port.TargetPort}/${port.Protocol}${port.PublishMode === "host" ? " (on its node)" : ""}`,
    );
    fill(
      about,
      facts([
        ["Image", image(template.ContainerSpec.Image)],
        ["Command", [...(template.ContainerSpec.Command ?? []), ...(template.ContainerSpec.Args ?? [])].join(" ")],
        ["Ports", ports.join(", ") || "none"],
        ["Networks", places.join(", ") || "none"],
        ["Placement", (template.Placement?.Constraints ?? []).join(", ")],
        [
          "Labels",
          Object.entries(found.Spec.Labels ?? {})
            .map(([name, value]) => `${name}=${value}`)
            .join(", "),
        ],
        ["Scaled", found.LastScaling && scaled(found.LastScaling)],
        ["Next run", found.NextRun && timeOf(found.NextRun)],
        ["Created", timeOf(found.CreatedAt)],
      ]),
    );
    const rows = found.PreviousSpec ? differences(found.PreviousSpec, found.Spec) : [];
    const undone = found.UpdateStatus?.State.startsWith("rollback");
    fill(
      changes,
      table("What the last update changed", ["Setting", "Before", "Now"], rows, {
        empty: describeNoChanges(found, undone, reader),
      }),
      reader && el("p.quiet", null, "Changes of hidden values, such as variables, are not listed for readers."),
    );
    spec.textContent = JSON.stringify(found.Spec, null, 2);
    if (
      !volumes &&
      template.ContainerSpec.Mounts?.some(
        (mount) => mount.Type === "volume" || (mount.Type === "bind" && !mount.ReadOnly),
      )
    ) {
      volumes = volumeList(context, { service: id });
      storage.append(section("Data and backups", volumes.element));
    }
    routes.now();
    await loadRollback(undone);
  }

  /** The status of an update forgets whether a person asked for the rollback. */
  async function loadRollback(undone) {
    const { Entries = [] } = undone ? await get("swarm/timeline", { service: id, kind: "event", limit: 100 }) : {};
    const last = Entries.find((each) => each.Action === "rollback" || each.Action === "update");
    rollback = last?.Action === "rollback" && last.Severity ? last : null;
    draw();
  }

  /** Counters and certificates change without an event of the service, so they are polled. */
  const routes = polled(http, HTTP_POLL_MS, async (signal) => {
    const route =
      model.services.get(id)?.Urls.length > 0 && (await get("swarm/status", { service: id }, signal))[0].Http;
    fill(http, route && httpSection(route));
  });

  async function networks(found) {
    const places = found.Endpoint?.VirtualIPs ?? [];
    const names = places.length
      ? new Map((await get("networks")).map((network) => [network.Id, network.Name]))
      : new Map();
    return places.map(
      (place) => `${names.get(place.NetworkID) ?? place.NetworkID.slice(0, 12)} (${place.Addr ?? "no address"})`,
    );
  }

  const actions = readOnly
    ? null
    : serviceActions(model, id, async () => {
        await load();
        past.refresh();
        made.refresh();
      });
  const output = logViewer(model.services.get(id).Name);
  output.show(servicesLog(model, [id], { services: id }));
  const charts = rates(
    { service: id },
    {
      loaded(found) {
        errors = errorShare(found, RECENT_REQUESTS_S);
        draw();
      },
    },
  );
  const past = timeline({ service: id }, ({ Services }) => {
    [record] = Services;
    draw();
  });

  const { Scheduled, Mode, RunState } = model.services.get(id);
  const results = Mode.endsWith("-job") || (Scheduled && RunState) ? runs(id) : null;
  const made = readOnly ? null : userChanges(id);

  const element = el(
    "div.detail",
    null,
    head,
    actions?.element,
    results?.element,
    section("Tasks", tasks, failures),
    charts.element,
    http,
    storage,
    past.element,
    made?.element,
    section("Log", output.element),
    section("About", about),
    section("Last update", changes),
    actions && el("details", null, el("summary", null, "Edit labels"), actions.labels),
    el("details", null, el("summary", null, "Specification"), spec),
  );

  /** What is not well, although the managers may find no problem. */
  function notes() {
    const failed = record?.LastFailure && Date.now() / 1000 - seconds(record.LastFailure) < RECENT_FAILURE_S;
    return [
      rollback && `The last update was rolled back automatically ${before(seconds(rollback.Time))}: ${rollback.Reason}`,
      errors >= NOTABLE_ERRORS && `${percent(errors)} of the requests in the last 5 minutes had a status of 5xx.`,
      failed &&
        `${plural(record.Failures, "task has", "tasks have")} failed, the last one ${before(seconds(record.LastFailure))}.`,
    ].filter(Boolean);
  }

  function draw() {
    const row = model.services.get(id);
    if (!row) return;
    const { words, short, reason, over } = model.standing(row);
    const [update, trouble, noted] = [updateOf(row), model.troubleOf(row), row.Stopped ? [] : notes()];
    const bad = (row.RunState === "failed" && !row.Stopped) || (trouble && trouble.Severity !== "warning");
    fill(
      head,
      path(row.Stack && [" / ", el("a", { href: stackLink(row.Stack) }, row.Stack)]),
      el("h1", null, row.Name),
      el(
        `p.verdict.${bad ? "bad" : trouble || noted.length ? "warn" : short || update ? "busy" : row.Stopped ? "gone" : "good"}`,
        { role: "status" },
        el("b", null, words),
        trouble && el("span", null, over ? model.wrong.find((each) => each.ID === id).What : trouble.What),
      ),
      trouble
        ? [trouble.Why && el("p.why", null, trouble.Why), trouble.Cure && el("p.cure", null, trouble.Cure)]
        : short > 0 && reason && !update && el("p.why", null, reason),
      row.Stopped &&
        el(
          "p.quiet",
          null,
          "To start it, ",
          row.Stack && "use Start on the page of its stack, or ",
          "run ",
          el("code", null, `shoal start ${row.Name}`),
          ".",
        ),
      noted.map((text) => el("p.note", null, text)),
      update &&
        el(
          `div.progress${update.paused ? ".bad" : ""}`,
          { role: "status" },
          el("b", null, update.words),
          update.of > 0 && meter(update.done / update.of),
          update.paused
            ? el("span.why", null, row.UpdateMessage)
            : row.CanaryTasks &&
                el(
                  "span.why",
                  null,
                  `The new version is on ${plural(row.CanaryTasks.length, "task")}. Promote it to update the others, or roll back.`,
                ),
        ),
    );
    actions?.update(row);
    fill(tasks, taskTable(model, model.tasksOf(model.ofService, id)));
    fill(failures, failureFacts(record, !row.RunState));
  }

  return {
    element,
    close() {
      closed = true;
      closeAll(output, routes, charts, past, volumes, results, made);
    },
    update(touched) {
      if (touched.all || touched.services.has(id)) draw();
      if (!asked || touched.all || touched.objects.has(id)) spot(head, load);
    },
  };
}

function describeNoChanges({ PreviousSpec }, undone, reader) {
  if (undone) return "The last update was rolled back. The timeline says what it had changed.";
  if (reader) return "No visible setting has changed.";
  return PreviousSpec ? "The last update changed no setting." : "The service has no earlier version.";
}

/** The last change of the number of tasks by their use. */
function scaled({ At, Before, After, Reason }) {
  return `from ${Before} to ${After} tasks at ${dateTime(seconds(At))}: ${Reason}`;
}
