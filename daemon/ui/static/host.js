// This host by itself: containers, images, volumes and networks, with what they take and what could go.

import { get } from "./api.js";
import { removing } from "./dialogs.js";
import { el, fill, section, table } from "./dom.js";
import { Events } from "./events.js";
import { before, bytes, image, plural } from "./format.js";
import { mark } from "./marks.js";
import { spot } from "./polling.js";
import { BUILT_IN, named, pruning } from "./pruning.js";

const STATES = {
  running: "running",
  created: "waiting",
  restarting: "starting",
  paused: "leaving",
  exited: "done",
  dead: "failed",
};

/** The lists of system/df, which a reader may not request. */
async function withoutSizes() {
  const [Containers, images, { Volumes }] = await Promise.all([
    get("containers/json", { all: 1 }),
    get("images/json"),
    get("volumes"),
  ]);
  const users = (uses) => Containers.filter(uses).length;
  return {
    Containers,
    Images: images.map((image) => ({ ...image, Containers: users((container) => container.ImageID === image.Id) })),
    Volumes: (Volumes ?? []).map((volume) => ({
      ...volume,
      UsageData: { RefCount: users((container) => container.Mounts.some((mount) => mount.Name === volume.Name)) },
    })),
  };
}

/** Only a manager knows the names, and only with a leader. */
async function servicesByVolume({ ControlAvailable, NodeID }, volumes) {
  const { Volumes = [] } = ControlAvailable && volumes.length ? await get("swarm/volumes").catch(() => ({})) : {};
  return new Map(
    Volumes.filter((each) => each.NodeID === NodeID).map((each) => [each.Name, [...each.Slots, ...each.NamedBy]]),
  );
}

/** A service without tasks has no container, but the engine counts it as a user. */
function volumeUsers({ Name, UsageData }, services, containers) {
  const users = containers.filter((container) => container.Mounts.some((mount) => mount.Name === Name));
  const others = users.filter((container) => !services.length || !container.Labels?.["com.docker.swarm.task.id"]);
  const names = [...services, ...(others.length ? [plural(others.length, "container")] : [])];
  return !names.length && UsageData?.RefCount > 0 ? ["a service"] : names;
}

function describeRemoval({ State, Labels }) {
  const service = Labels?.["com.docker.swarm.service.name"];
  return [
    State === "running" && "It is running, and will be killed.",
    "Its files will be deleted.",
    service && `It is a task of the service ${service}.`,
    service && State === "running" && "The service's restart policy decides whether another task replaces it.",
  ]
    .filter(Boolean)
    .join(" ");
}

export function host({ model, readOnly, reader }) {
  const events = new Events(model);
  const [head, containers, images, volumes, networks] = Array.from({ length: 5 }, () => el("div"));
  let [known, due] = [null, null];

  async function load() {
    const [info, disk, nets] = await Promise.all([
      get("info"),
      reader ? withoutSizes() : get("system/df"),
      get("networks"),
    ]);
    const services = await servicesByVolume(info.Swarm, disk.Volumes);
    const usersOf = (volume) => volumeUsers(volume, services.get(volume.Name) ?? [], disk.Containers);
    known = { ...disk, Networks: nets };
    const running = disk.Containers.filter((each) => each.State === "running").length;
    const failed = disk.Containers.filter(hasFailed);
    fill(
      head,
      el(
        "p.path",
        null,
        model.alone === null && el("a", { href: "#/" }, "Swarm"),
        model.alone === null && " / ",
        "Host",
      ),
      el("h1", null, info.Name),
      el(
        `p.verdict${failed.length ? ".bad" : ".good"}`,
        { role: "status" },
        el("b", null, failed.length ? `${plural(failed.length, "container")} failed` : "No problems"),
        " ",
        el(
          "span",
          null,
          `${running} of ${plural(disk.Containers.length, "container")} running · ${info.NCPU} CPUs, ${bytes(info.MemTotal)} of ` +
            `memory · Shoal ${info.ShoalVersion}`,
        ),
      ),
      model.alone && !/not a swarm manager\. Use/.test(model.alone) && el("p.quiet", null, model.alone),
    );
    fill(
      containers,
      table(
        "Containers",
        ["Name", "State", "Image", "Ports", "Size", ""],
        disk.Containers.map((each) => [
          el("a", { href: `#/container/${each.Id}`, title: named(each) }, named(each)),
          el("span.state", null, mark(hasFailed(each) ? "failed" : (STATES[each.State] ?? "leaving")), each.Status),
          image(each.Image),
          [
            ...new Set(
              each.Ports.filter((port) => port.PublicPort).map((port) => `${port.PublicPort} → ${port.PrivatePort}`),
            ),
          ].join(", "),
          reader ? "" : bytes(each.SizeRw ?? 0),
          gone(named(each), `containers/${each.Id}`, true, {
            values: { force: "true" },
            describe: readAgain("Containers", "Id", each, (now) => ({ warning: describeRemoval(now) })),
          }),
        ]),
        { empty: "No containers." },
      ),
    );
    fill(
      images,
      table(
        "Images",
        ["Image", "Created", "Size", "Used by", ""],
        disk.Images.map((each) => [
          each.RepoTags?.join(", ") || `${each.RepoDigests?.[0]?.split("@")[0] ?? ""} (no tag)`,
          before(each.Created),
          bytes(each.Size),
          each.Containers > 0 ? plural(each.Containers, "container") : "nobody",
          gone(each.RepoTags?.[0] ?? each.Id.slice(7, 19), `images/${each.Id}`, !(each.Containers > 0), {
            values: { force: "true" },
            describe: readAgain("Images", "Id", each, ({ RepoTags, Containers }) => ({
              warning: `${RepoTags?.length ? `Its tags are removed with it: ${RepoTags.toSorted().join(", ")}. ` : ""}This cannot be undone.`,
              Containers,
            })),
          }),
        ]),
        { empty: "No images." },
      ),
    );
    fill(
      volumes,
      table(
        "Volumes",
        ["Volume", "Driver", "Size", "Used by", ""],
        disk.Volumes.map((each) => [
          each.Name,
          each.Driver,
          reader ? "" : bytes(Math.max(0, each.UsageData?.Size ?? 0)),
          usersOf(each).join(", ") || "nobody",
          gone(each.Name, `volumes/${each.Name}`, !usersOf(each).length, {
            describe: readAgain("Volumes", "Name", each, ({ UsageData, CreatedAt }) => ({
              warning: `Its data (${bytes(Math.max(0, UsageData?.Size ?? 0))}) will be deleted. This cannot be undone.`,
              CreatedAt,
            })),
          }),
        ]),
        { empty: "No volumes." },
      ),
    );
    fill(
      networks,
      table(
        "Networks",
        ["Network", "Driver", "Scope", "Subnet", ""],
        nets.map((each) => [
          each.Name,
          each.Driver,
          each.Scope,
          (each.IPAM?.Config ?? []).map((pool) => pool.Subnet).join(", "),
          gone(
            each.Name,
            `networks/${each.Id}`,
            ![...BUILT_IN, "docker_gwbridge"].includes(each.Name) && !each.Ingress,
          ),
        ]),
      ),
    );
    return known;
  }

  /** For `removing`: what `describe` says of this object of the host now. */
  const readAgain = (kind, key, object, describe) => async () => {
    const now = (await load())[kind].find((each) => each[key] === object[key]);
    if (!now) throw new Error("It no longer exists.");
    return describe(now);
  };

  const gone = (name, path, possible, options) => (readOnly || !possible ? "" : removing(name, path, load, options));

  const prune = (kind) => !readOnly && pruning(model, kind, load);

  const element = el(
    "div.detail",
    null,
    head,
    section(
      "Containers",
      containers,
      el(
        "p.row",
        null,
        !readOnly && el("a.button", { href: "#/create/container" }, "New container…"),
        prune("containers"),
      ),
    ),
    section("Images", images, prune("images")),
    section("Volumes", volumes, prune("volumes")),
    section("Networks", networks, prune("networks")),
    section("Events", events.element),
  );
  let latest;
  return {
    element,
    title: "Host",
    close: () => clearTimeout(due),
    update(touched) {
      events.update();
      if (!touched.all && latest === model.log.events[0]) return;
      latest = model.log.events[0];
      clearTimeout(due);
      due = setTimeout(() => spot(head, load), known ? 500 : 0); // what happens at once is read once
    },
  };
}

/** Who was stopped, by a person or by the swarm, has not failed: it ended by a signal. */
const hasFailed = (each) =>
  each.State === "dead" || (each.State === "exited" && !/\((0|130|137|143)\)/.test(each.Status));
