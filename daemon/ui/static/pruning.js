// The removal of what this host does not use. Each button says first what would go.

import { change, get } from "./api.js";
import { affected, confirmed } from "./dialogs.js";
import { el } from "./dom.js";
import { bytes, plural } from "./format.js";
import { doing } from "./forms.js";

export const BUILT_IN = ["bridge", "host", "none"]; // networks

/** A container's own name: those that links gave it have the linking container's before. */
export const named = (container) =>
  container.Names.find((name) => !name.includes("/", 1))?.slice(1) ?? container.Id.slice(0, 12);

const stopped = (known) =>
  known.Containers.filter((each) => !["running", "paused", "restarting"].includes(each.State)).map(
    (each) => `${named(each)} (${bytes(each.SizeRw ?? 0)})`,
  );
const nameless = (known) =>
  known.Images.filter(
    (each) => !(each.RepoTags ?? []).some((tag) => tag !== "<none>:<none>") && !(each.Containers > 0),
  ).map((each) => `${each.Id.slice(7, 19)} (${bytes(each.Size)})`);
const unused = (known) =>
  known.Volumes.filter(
    (each) => each.UsageData?.RefCount === 0 && "com.docker.volume.anonymous" in (each.Labels ?? {}),
  ).map((each) => `${each.Name.slice(0, 24)} (${bytes(each.UsageData.Size)})`);

async function empty(known, model) {
  const own = known.Networks.filter((each) => !BUILT_IN.includes(each.Name) && !each.Ingress && !each.ConfigOnly);
  const services = model.alone === null ? await get("services") : []; // a manager prunes the swarm's networks, too
  const used = new Set([
    ...known.Containers.flatMap((each) => Object.keys(each.NetworkSettings?.Networks ?? {})),
    ...services.flatMap((each) => (each.Endpoint?.VirtualIPs ?? []).map((place) => place.NetworkID)),
    ...services.flatMap((each) => (each.Spec.TaskTemplate.Networks ?? []).map((place) => place.Target)),
  ]);
  return own.filter((each) => !used.has(each.Name) && !used.has(each.Id)).map((each) => `${each.Name} (${each.Scope})`);
}

const KINDS = {
  containers: ["container", stopped],
  images: ["image", nameless],
  volumes: ["volume", unused],
  networks: ["network", empty],
};

/** `load`: shows the host's objects again, and returns them. */
export function pruning(model, kind, load) {
  const [name, preview] = KINDS[kind];
  async function ask({ shown: going }, sure) {
    const lines = going.length
      ? [el("p", null, `${plural(going.length, name)} would be removed:`), affected(kind, going)]
      : el("p", null, "Nothing would be removed.");
    return (await sure(`Remove unused ${kind}`, lines, going.length ? "Remove" : "OK")) && going.length > 0;
  }
  const prune = () =>
    confirmed(`the list of unused ${kind}`, {
      read: async () => ({ shown: (await preview(await load(), model)).toSorted() }),
      ask,
      async act() {
        await change(`${kind}/prune`);
        await load();
      },
    });
  const button = el(
    "button",
    { "aria-label": `Remove unused ${kind}…`, click: () => doing(button, prune) },
    "Remove unused…",
  );
  return button;
}
