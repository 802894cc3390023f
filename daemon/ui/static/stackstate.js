// What the feed says about a stack. No elements here.

import { plural } from "./format.js";
import { byName } from "./model.js";

export const stackLink = (name, ...rest) => ["#/stack", encodeURIComponent(name), ...rest.filter(Boolean)].join("/");

export const servicesOf = (model, stack) =>
  [...model.services.values()]
    .filter((service) => service.Stack === stack)
    .sort((one, other) => byName(one.Name, other.Name));

/** A service's name in the Compose file. */
export const shortName = (stack, name) => (name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

export const isJob = (service) => service.Scheduled || service.Mode.endsWith("-job");

/** Whether each service that the revision has changed is back at its former version, so that nothing is left to undo. */
export const isRolledBack = (revision, services) =>
  revision?.Changed.length > 0 &&
  revision.Changed.every(
    (name) => services.find((service) => service.Name === name)?.UpdateState === "rollback_completed",
  );

/** The problems of these services. One that has a cause elsewhere, such as a node that is down, comes with this cause. */
function troublesOf(troubles, services) {
  const ids = new Set(services.map((service) => service.ID));
  const names = new Set(services.map((service) => service.Name));
  return troubles
    .map((trouble) => ({ ...trouble, consequences: (trouble.consequences ?? []).filter((each) => ids.has(each.id)) }))
    .filter(
      (trouble) =>
        ids.has(trouble.id) || trouble.consequences.length > 0 || trouble.services?.some((name) => names.has(name)),
    );
}

/** `revision`: the stack's last one, if it is known. `all`: the problems of the swarm. */
export function stackState(model, name, revision = null, all = model.troubles()) {
  const services = servicesOf(model, name);
  const troubles = troublesOf(all, services);
  const standings = services
    .filter((service) => !isJob(service))
    .map((service) => model.standing(service))
    .filter((each) => !each.over);
  const running = standings.reduce((sum, each) => sum + each.counts.running, 0);
  const wanted = standings.reduce((sum, each) => sum + each.wanted, 0);
  const stopped = services.filter((service) => service.Stopped).length;
  const count = (tone) => troubles.filter((trouble) => trouble.tone === tone).length;
  // A warning about the whole site must not hide that the stack is stopped or in progress.
  const ownWarnings = troubles.some((trouble) => trouble.tone === "warn" && !trouble.services);
  const [, tone, words] = [
    [count("bad"), "bad", plural(count("bad"), "problem")],
    [model.isOutdated(), "gone", "State unknown"],
    [!services.length, "gone", "No services"],
    [stopped === services.length && !ownWarnings, "gone", "Stopped"],
    [["failed", "interrupted"].includes(revision?.Result), "warn", "The last deployment did not complete"],
    [ownWarnings, "warn", plural(count("warn"), "warning")],
    [services.some((service) => service.RunState === "failed" && !service.Stopped), "warn", "A job has failed"],
    [count("busy") || revision?.Result === "running", "busy", "In progress"],
    [standings.length && !wanted, "gone", "Stopped"],
    [count("warn"), "warn", plural(count("warn"), "warning")],
    [!model.status, "busy", "Checking…"],
    [true, "good", "No problems"],
  ].find(([applies]) => applies);
  const size = services.length
    ? `${plural(services.length, "service")}${stopped ? ` (${stopped} stopped)` : ""}, ${running} of ${plural(wanted, "task")} running`
    : "";
  return { services, troubles, tone, words, size };
}
