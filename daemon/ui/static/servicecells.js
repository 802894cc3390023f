// A service as a row of a table.

import { el, meter } from "./dom.js";
import { ago, dateTime, image, plural, seconds } from "./format.js";
import { routeLink } from "./httproutes.js";
import { mark } from "./marks.js";
import { updateOf } from "./model.js";

export function urlLink(model, service, url) {
  const [taker, text] = [model.takerOf(service, url), url.replace(/^https?:\/\//, "")];
  return taker
    ? el("span.quiet", { title: `served by ${taker.Name}` }, el("s", null, text), ` served by ${taker.Name}`)
    : routeLink(url, text);
}

export function taskCount(model, service) {
  const { counts, wanted, short, over, words } = model.standing(service);
  if (over)
    return el(
      "span.state",
      null,
      mark((!service.Stopped && { completed: "done", failed: "failed" }[service.RunState]) || "leaving"),
      words,
    );
  const others = ["starting", "waiting", "failed", "leaving"]
    .filter((kind) => counts[kind])
    .map((kind) => el("span.count", { title: `${counts[kind]} ${kind}` }, mark(kind), counts[kind]));
  return [
    meter(wanted ? counts.running / wanted : 0, short ? "short" : ""),
    el("span", null, `${counts.running}/${wanted}`),
    others,
  ];
}

/** Badges for a service's update and its restarts. `record`: from the timeline. */
export function remarks(service, record) {
  const ended = record ? record.Failures + record.Exits : 0;
  const restarts =
    ended > 0 &&
    el(
      "span.badge.warn",
      { title: record.LastFailure && `The last failure: ${dateTime(seconds(record.LastFailure))}` },
      plural(ended, service.RunState ? "failure" : "restart"),
    );
  const undone = service.UpdateState === "rollback_completed" && el("span.badge.warn", null, "rolled back");
  const now = updateOf(service);
  return [
    now && el(`span.badge${now.paused ? ".bad" : ".busy"}`, { title: service.UpdateMessage }, now.words),
    undone,
    restarts,
  ];
}

export function serviceCells(model, service, record) {
  const { short, reason, since } = model.standing(service);
  const trouble = model.troubleOf(service);
  return [
    el("td", null, el("a", { href: `#/service/${service.ID}` }, service.Name)),
    el("td.tasks", null, taskCount(model, service)),
    el(
      "td.ports",
      null,
      service.Urls.map((url) => urlLink(model, service, url)),
      service.Ports.map((port) => {
        const [words, address] = [
          `${port[0]}${port[2] === "tcp" ? "" : `/${port[2]}`}`,
          model.addressOf(service, port),
        ];
        return address
          ? el("a", { href: address, target: "_blank", rel: "noreferrer" }, words)
          : el("span", null, words);
      }),
    ),
    el("td.image", { title: image(service.Image) }, image(service.Image)),
    el(
      "td",
      null,
      remarks(service, record),
      trouble
        ? el("span.why", { title: trouble.Cure }, trouble.Why || trouble.What)
        : short && reason && !updateOf(service)
          ? el("span.why", { title: `for ${ago(since)}` }, reason)
          : null,
    ),
  ];
}
