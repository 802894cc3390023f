// The overview of a stack: its problems, commit, addresses, services, data, jobs and usage.

import { get } from "./api.js";
import { el, fill, section, table } from "./dom.js";
import { bytes, image, seconds } from "./format.js";
import { routeLink } from "./httproutes.js";
import { mark } from "./marks.js";
import { closeAll, polled } from "./polling.js";
import { cpus, rates, sparkline } from "./rates.js";
import { MARKS, runsOf } from "./runs.js";
import { remarks, taskCount } from "./servicecells.js";
import { stackLive } from "./stacklive.js";
import { isJob, servicesOf, shortName, stackLink, stackState } from "./stackstate.js";
import { timeOf } from "./timeline.js";
import { troubleList } from "./troubles.js";
import { volumeList } from "./volumes.js";

const REFRESH_MS = 5000;
const TASKS_MAX = 6;
const TROUBLES_MAX = 4;
const PROTECTIONS = ["allow", "basic-auth", "forward-auth"];
const UNKNOWN = "unknown";

/** The state of a URL, as a kind of mark, a word and a reason. `problem`: what the managers find wrong with its route. */
export function urlState(url, route, problem) {
  const host = /^https:\/\/([^/:]+)/.exec(url)?.[1];
  const certificate = route.Certificates.find((each) => each.Host === host);
  if (route.Unavailable) return { certificate, kind: "failed", word: "unavailable", reason: route.Unavailable };
  if (problem) return { certificate, kind: "failed", word: "failing", reason: problem.Why || problem.What };
  if (certificate && certificate.State !== "valid")
    return { certificate, kind: "waiting", word: "no valid certificate", reason: "" };
  return { certificate, kind: "running", word: "available", reason: "" };
}

const day = (time) =>
  new Date(seconds(time) * 1000).toLocaleDateString("en-GB", { day: "numeric", month: "short", year: "numeric" });
const state = (kind, word) => el("span.state", null, mark(kind), word);
const why = (text) => text && el("div.why", null, text);

export function stackStatus(context, stack) {
  const { model } = context;
  const [addresses, services, jobs, errors] = Array.from({ length: 4 }, () => el("div"));
  const problems = troubleList(TROUBLES_MAX);
  const trouble = section("Problems", problems.element);
  let [reports, runs, records] = [new Map(), new Map(), new Map()]; // each by service
  const usages = new Map();
  const link = (service) =>
    el("a", { href: `#/service/${service.ID}`, title: service.Name }, shortName(stack, service.Name));
  const logLink = (service) =>
    el("a.more", { href: stackLink(stack, "logs", service.ID), "aria-label": `Logs of ${service.Name}` }, "Logs");

  const poll = polled(errors, REFRESH_MS, async (signal) => {
    const all = servicesOf(model, stack);
    if (all.some((service) => service.Urls.length || service.Scheduled)) {
      reports = new Map((await get("swarm/status", {}, signal)).map((report) => [report.ID, report]));
      draw();
    }
    const ids = all.filter(isJob).map((service) => service.ID);
    const tasks = ids.length ? await get("tasks", { filters: JSON.stringify({ service: ids }) }, signal) : [];
    runs = new Map(ids.map((id) => [id, runsOf(tasks.filter((task) => task.ServiceID === id))[0]]));
    fill(errors);
    draw();
    records = new Map((await get("swarm/timeline", { limit: 0 }, signal)).Services.map((each) => [each.ID, each]));
    draw();
  });
  const live = stackLive(context, stack);
  const data = volumeList(context, { stack });
  const usage = rates(() => servicesOf(model, stack).map((service) => service.ID), {
    loaded(_, byService) {
      for (const [id, used] of byService) usages.set(id, used);
      draw();
    },
  });

  function urlRow(service, url) {
    const route = reports.get(service.ID)?.Http;
    const options = [route, ...(route?.NamedRoutes ?? [])].find((each) => each?.Urls.includes(url))?.Options ?? [];
    const address = [
      routeLink(url),
      options.filter((option) => PROTECTIONS.includes(option)).map((option) => [" ", el("span.badge", null, option)]),
    ];
    const taker = model.takerOf(service, url);
    if (!route || model.isOutdated()) return [address, UNKNOWN, UNKNOWN, link(service)];
    if (taker)
      return [
        address,
        [state("leaving", `served by ${taker.Name}`), why("Its route has a higher priority.")],
        "",
        link(service),
      ];
    if (service.Stopped) return [address, state("leaving", "stopped"), "", link(service)];
    const problem = model.wrong.find(
      (each) =>
        each.ID === service.ID &&
        each.About === "http" &&
        each.Severity !== "warning" &&
        !each.Key.startsWith("certificate/"),
    );
    const { certificate, kind, word, reason } = urlState(url, route, problem);
    const words = !certificate ? "no TLS" : { valid: "valid until", expired: "expired on" }[certificate.State];
    return [
      address,
      [state(kind, word), why(reason)],
      [words ? [words, certificate && ` ${day(certificate.NotAfter)}`] : "none yet", why(certificate?.Error)],
      link(service),
    ];
  }

  function portRow(service, port) {
    const [address, { counts }] = [model.addressOf(service, port), model.standing(service)];
    return [
      address ? routeLink(address, address.slice("http://".length, -1)) : `Port ${port[0]}/${port[2]}`,
      service.Stopped
        ? state("leaving", "stopped")
        : counts.running
          ? state("running", "published")
          : state("failed", "no task runs"),
      "",
      link(service),
    ];
  }

  function serviceRow(service) {
    const tasks = model.tasksOf(model.ofService, service.ID).sort((one, other) => one.slot - other.slot);
    const used = usages.get(service.ID);
    const places = tasks
      .slice(0, TASKS_MAX)
      .map((task) =>
        el(
          "a.state",
          { href: `#/task/${task.id}`, title: `${model.taskName(task)}: ${model.stateOf(task)}` },
          mark(model.kind(task)),
          model.nodes.get(task.node)?.Name ?? "no node",
        ),
      );
    return [
      link(service),
      [el("span.tasks", null, taskCount(model, service)), el("div", null, remarks(service, records.get(service.ID)))],
      el("span.places", null, places, tasks.length > TASKS_MAX && el("small", null, `+${tasks.length - TASKS_MAX}`)),
      used ? sparkline("CPU", used.CPUs, cpus, 0.01) : "",
      used ? sparkline("Memory", used.MemoryBytes, bytes, 1) : "",
      el("span.image", { title: image(service.Image) }, image(service.Image)),
      logLink(service),
    ];
  }

  function jobRow(service) {
    const [run, schedule] = [runs.get(service.ID), reports.get(service.ID)?.Schedule];
    return [
      link(service),
      schedule
        ? [el("code", null, schedule.Times), ` ${schedule.Zone || "UTC"}`]
        : service.Scheduled
          ? UNKNOWN
          : "none",
      run
        ? el("a", { href: `#/task/${run.task.ID}` }, timeOf(run.started))
        : runs.has(service.ID)
          ? "none yet"
          : UNKNOWN,
      run ? [state(MARKS[run.result], run.result), why(run.task.Status.Err)] : "",
      service.Stopped
        ? state("leaving", "stopped")
        : schedule
          ? [schedule.NextRun && timeOf(schedule.NextRun), why(schedule.Note)]
          : "",
      logLink(service),
    ];
  }

  function draw() {
    const { services: all, troubles } = stackState(model, stack);
    problems.show(troubles);
    trouble.hidden = !troubles.length;
    const rows = [
      ...all.flatMap((service) => service.Urls.map((url) => urlRow(service, url))),
      ...all.flatMap((service) => service.Ports.map((port) => portRow(service, port))),
    ];
    fill(
      addresses,
      table("Addresses", ["Address", "State", "Certificate", "Service"], rows, {
        empty: "The stack has no routes or published ports.",
      }),
    );
    fill(
      services,
      table(
        "Services",
        ["Service", "Tasks", "Nodes", "CPU", "Memory", "Image", ""],
        all.filter((service) => !isJob(service)).map(serviceRow),
      ),
    );
    fill(
      jobs,
      all.some(isJob) &&
        section(
          "Jobs",
          table("Jobs", ["Job", "Schedule", "Last run", "Result", "Next run", ""], all.filter(isJob).map(jobRow)),
        ),
    );
  }

  let serving = null;
  /** The state of a route is polled. It must not contradict the counts, which come at once. */
  function update() {
    const before = serving;
    serving = servicesOf(model, stack)
      .filter((service) => service.Urls.length)
      .map((service) => [service.Stopped, model.standing(service).counts.running > 0])
      .join();
    if (before !== null && serving !== before) poll.now();
    draw();
  }

  return {
    update,
    showHistory: live.showHistory,
    close: () => closeAll(poll, live, data, usage),
    element: el(
      "div.detail.status",
      null,
      errors,
      trouble,
      live.element,
      section("Addresses", addresses),
      section("Services", services),
      section("Data", data.element),
      jobs,
      usage.element,
    ),
  };
}
