// This host by itself: containers, images, volumes and networks, with what they take and what could go.

import { change, get } from "./api.js";
import { before, bytes, el, fill, image, plural, section, table } from "./dom.js";
import { Events } from "./events.js";
import { doing, removing, spot, sure } from "./forms.js";
import { mark } from "./marks.js";

const STATES = { running: "running", created: "waiting", restarting: "starting", paused: "leaving", exited: "done", dead: "failed" };

const BUILT_IN = ["bridge", "host", "none"]; // networks

/** A container's own name: those that links gave it have the linking container's before. */
const named = (container) => container.Names.find((name) => !name.includes("/", 1))?.slice(1) ?? container.Id.slice(0, 12);

/** The lists of system/df, which a reader may not request. */
async function withoutSizes() {
  const [Containers, images, { Volumes }] = await Promise.all([get("containers/json", { all: 1 }), get("images/json"), get("volumes")]);
  const users = (uses) => Containers.filter(uses).length;
  return {
    Containers,
    Images: images.map((image) => ({ ...image, Containers: users((container) => container.ImageID === image.Id) })),
    Volumes: (Volumes ?? []).map((volume) => ({ ...volume,
      UsageData: { RefCount: users((container) => container.Mounts.some((mount) => mount.Name === volume.Name)) } })),
  };
}

export function host({ model, readOnly, reader }) {
  const events = new Events(model);
  const [head, containers, images, volumes, networks] = Array.from({ length: 5 }, () => el("div"));
  let [known, due] = [null, null];

  async function load() {
    const [info, disk, nets] = await Promise.all([get("info"), reader ? withoutSizes() : get("system/df"), get("networks")]);
    known = { ...disk, Networks: nets };
    const running = disk.Containers.filter((each) => each.State === "running").length;
    const failed = disk.Containers.filter(hasFailed);
    fill(head, el("p.path", null, model.alone === null && el("a", { href: "#/" }, "Swarm"), model.alone === null && " / ", "Host"),
      el("h1", null, info.Name),
      el(`p.verdict${failed.length ? ".bad" : ".good"}`, { role: "status" },
        el("b", null, failed.length ? `${plural(failed.length, "container")} failed` : "No problems"), " ",
        el("span", null, `${running} of ${plural(disk.Containers.length, "container")} running · ${info.NCPU} CPUs, ${bytes(info.MemTotal)} of ` +
          `memory · Shoal ${info.ShoalVersion}`)),
      model.alone && !/not a swarm manager\. Use/.test(model.alone) && el("p.quiet", null, model.alone));
    fill(containers, table("Containers", ["Name", "State", "Image", "Ports", "Size", ""],
      disk.Containers.map((each) => [
        el("a", { href: `#/container/${each.Id}`, title: named(each) }, named(each)),
        el("span.state", null, mark(hasFailed(each) ? "failed" : STATES[each.State] ?? "leaving"), each.Status),
        image(each.Image),
        [...new Set(each.Ports.filter((port) => port.PublicPort).map((port) => `${port.PublicPort} → ${port.PrivatePort}`))].join(", "),
        reader ? "" : bytes(each.SizeRw ?? 0),
        gone(named(each), `containers/${each.Id}`, true, { values: { force: "true" },
          words: each.State === "running" ? "It is running, and will be killed. Its files will be deleted." : "Its files will be deleted." })]), { empty: "No containers." }));
    fill(images, table("Images", ["Image", "Created", "Size", "Used by", ""], disk.Images.map((each) => [
      each.RepoTags?.join(", ") || `${each.RepoDigests?.[0]?.split("@")[0] ?? ""} (no tag)`, before(each.Created), bytes(each.Size),
      each.Containers > 0 ? plural(each.Containers, "container") : "nobody",
      gone(each.RepoTags?.[0] ?? each.Id.slice(7, 19), `images/${each.Id}`, !(each.Containers > 0), { values: { force: "true" } })]), { empty: "No images." }));
    fill(volumes, table("Volumes", ["Volume", "Driver", "Size", "Used by", ""], disk.Volumes.map((each) => [
      each.Name, each.Driver, reader ? "" : bytes(Math.max(0, each.UsageData?.Size ?? 0)),
      each.UsageData?.RefCount > 0 ? plural(each.UsageData.RefCount, "container") : "nobody",
      gone(each.Name, `volumes/${each.Name}`, !(each.UsageData?.RefCount > 0), { words: "Its data will be deleted." })]), { empty: "No volumes." }));
    fill(networks, table("Networks", ["Network", "Driver", "Scope", "Subnet", ""], nets.map((each) => [
      each.Name, each.Driver, each.Scope, (each.IPAM?.Config ?? []).map((pool) => pool.Subnet).join(", "),
      gone(each.Name, `networks/${each.Id}`, ![...BUILT_IN, "docker_gwbridge"].includes(each.Name) && !each.Ingress)])));
  }

  const gone = (name, path, possible, options) => (readOnly || !possible ? "" : removing(name, path, load, options));

  /** A button that says first what would go. */
  function pruning(kind, name, preview, filters = {}) {
    const button = el("button", { "aria-label": `Remove unused ${kind}…`, click: () => doing(button, async () => {
      await load();
      const going = await preview();
      const lines = going.length ? [el("p", null, `${plural(going.length, name)} would be removed:`),
        el("ul.going", null, going.slice(0, 50).map((line) => el("li", null, line)), going.length > 50 && el("li", null, "…"))]
        : [el("p", null, "Nothing would be removed.")];
      if (!await sure(`Remove unused ${kind}`, lines, going.length ? "Remove" : "OK") || !going.length) return;
      await change(`${kind}/prune`, { filters: JSON.stringify(filters) });
      await load();
    }) }, "Remove unused…");
    return !readOnly && button;
  }

  const stopped = async () => known.Containers.filter((each) => !["running", "paused", "restarting"].includes(each.State))
    .map((each) => `${named(each)} (${bytes(each.SizeRw ?? 0)})`);
  const nameless = async () => known.Images.filter((each) => !(each.RepoTags ?? []).some((tag) => tag !== "<none>:<none>") && !(each.Containers > 0))
    .map((each) => `${each.Id.slice(7, 19)} (${bytes(each.Size)})`);
  const unused = async () => known.Volumes.filter((each) => each.UsageData?.RefCount === 0 && "com.docker.volume.anonymous" in (each.Labels ?? {}))
    .map((each) => `${each.Name.slice(0, 24)} (${bytes(each.UsageData.Size)})`);
  async function empty() {
    const own = known.Networks.filter((each) => !BUILT_IN.includes(each.Name) && !each.Ingress && !each.ConfigOnly);
    const services = model.alone === null ? await get("services") : []; // a manager prunes the swarm's networks, too
    const used = new Set([
      ...known.Containers.flatMap((each) => Object.keys(each.NetworkSettings?.Networks ?? {})),
      ...services.flatMap((each) => (each.Endpoint?.VirtualIPs ?? []).map((place) => place.NetworkID)),
      ...services.flatMap((each) => (each.Spec.TaskTemplate.Networks ?? []).map((place) => place.Target)),
    ]);
    return own.filter((each) => !used.has(each.Name) && !used.has(each.Id)).map((each) => `${each.Name} (${each.Scope})`);
  }

  const element = el("div.detail", null, head,
    section("Containers", containers, el("p.row", null, !readOnly && el("a.button", { href: "#/create/container" }, "New container…"),
      pruning("containers", "container", stopped))),
    section("Images", images, pruning("images", "image", nameless)),
    section("Volumes", volumes, pruning("volumes", "volume", unused)),
    section("Networks", networks, pruning("networks", "network", empty)),
    section("Events", events.element));
  let latest;
  return { element, title: "Host", close: () => clearTimeout(due), update(touched) {
    events.update();
    if (!touched.all && latest === model.events[0]) return;
    latest = model.events[0];
    clearTimeout(due);
    due = setTimeout(() => spot(head, load), known ? 500 : 0); // what happens at once is read once
  } };
}

/** Who was stopped, by a person or by the swarm, has not failed: it ended by a signal. */
const hasFailed = (each) => each.State === "dead" || (each.State === "exited" && !/\((0|130|137|143)\)/.test(each.Status));
