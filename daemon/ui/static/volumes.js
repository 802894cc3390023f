// The volumes and directories of all nodes, of a stack or of a service, with their backups, standby copies and moves.

import { change, get, lacksLeader } from "./api.js";
import { explainAbsence, isOfStack, joinData, nameOf, slotOf, usersOf } from "./datarows.js";
import { affected, confirmed } from "./dialogs.js";
import { el, fill, table } from "./dom.js";
import { before, bytes, seconds } from "./format.js";
import { doing } from "./forms.js";
import { polled } from "./polling.js";
import { timeOf } from "./timeline.js";

const REFRESH_MS = 5000;

const when = (time) => (time ? before(seconds(time)) : "none yet");
const share = (progress) => (progress ? `, ${bytes(progress.CopiedBytes)} of ${bytes(progress.TotalBytes)}` : "");

function status({ Status, Transfer, Backup, Standby }, node) {
  return [
    node?.State === "down" && "its node is down",
    Status,
    Transfer &&
      `${Transfer.Kind} to ${Transfer.Target}: ${Transfer.State}${share(Transfer.Progress)}${Transfer.Message && ` (${Transfer.Message})`}`,
    Backup?.Running ? `backing up${share(Backup.Progress)}` : Backup?.Error && `backup failed: ${Backup.Error}`,
    Standby?.Error
      ? `standby failed: ${Standby.Error}`
      : Standby?.Progress && `refreshing the standby${share(Standby.Progress)}`,
  ]
    .filter(Boolean)
    .join("; ");
}

function statusCell(volume, node) {
  const text = status(volume, node);
  const isProblem = node?.State === "down" || volume.Backup?.Error || volume.Standby?.Error;
  return text ? el(isProblem ? "span.problem" : "span", null, text) : "–";
}

function lastSnapshot(volume) {
  const { Time: time, Snapshot: snapshot } = volume.Backup ?? {};
  if (time) return [el("span", { title: time }, when(time)), " ", el("code", null, snapshot.slice(0, 8))];
  if (isLeftOver(volume)) return "see below";
  const { state, why, isAtRisk } = explainAbsence(volume);
  return [el(isAtRisk ? "span.badge.warn" : "span", null, state), why && el("div.quiet", null, why)];
}

export function restoreCommand(slot, snapshot) {
  const { name, number } = slotOf(slot);
  return `shoal volume restore ${name} --slot ${number} --snapshot ${snapshot} --replace`;
}

/** The data of a service that was removed, or no longer mounts it. Only a repository knows its snapshots. */
const isLeftOver = ({ Slots, NamedBy, Owners }) => !Slots.length && !NamedBy?.length && Owners?.length > 0;

function leftOverNote({ Name, Node, Owners }) {
  return el(
    "p.quiet",
    null,
    `No service uses ${Name} on ${Node}. If it had backups, its snapshots stay: `,
    el("code", null, `shoal volume backups ${slotOf(Owners[0]).name}`),
    " lists them, with --repository if the service had its own. To delete the volume, run ",
    el("code", null, `shoal volume rm ${Name} --node ${Node}`),
    ".",
  );
}

/** Of a `service`, by its ID, of a `stack`, or else all data. `loaded` gets each report of the site, and the rows. */
export function volumeList({ model, readOnly }, { service = "", stack = "", loaded = () => {} } = {}) {
  const [list, snapshots, sizes] = [el("div", null, el("p.quiet", null, "Not known yet.")), el("div"), new Map()];
  // Measuring reads the inode of every file, so it never repeats by itself. A stack's page, which is opened often,
  // would measure the data of all stacks.
  let [isAsked, latest] = [!stack, []];
  let listed = null; // the `slot` whose snapshots are shown, and its `newest` one at that time
  const measure = el(
    "button.measure",
    {
      type: "button",
      hidden: true,
      title: "Reads the data of all stacks",
      click() {
        [isAsked, measure.disabled] = [true, true];
        poll.now();
      },
    },
    "Measure sizes",
  );

  function user(slot) {
    const found = [...model.services.values()].find((each) => each.Name === slotOf(slot).name);
    return found ? el("a", { href: `#/service/${found.ID}` }, slot) : slot;
  }

  function action(text, slot, work) {
    const button = el(
      "button",
      {
        type: "button",
        "data-key": `${text} ${slot}`,
        "aria-label": `${text} ${slot}`,
        click: () => doing(button, () => work(slotOf(slot), slot).finally(poll.now)),
      },
      text,
    );
    return button;
  }

  const backUp = ({ name, number }) => change("swarm/volumes/backup", {}, { Name: name, Slot: number });

  const newestOf = (slot) =>
    latest
      .filter((each) => each.Slots.includes(slot))
      .map((each) => each.Backup?.Snapshot)
      .join();

  async function showSnapshots(_, slot) {
    await loadSnapshots(slot);
    snapshots.scrollIntoView({ block: "nearest" });
  }

  async function loadSnapshots(slot) {
    const [{ name, number }, newest] = [slotOf(slot), newestOf(slot)];
    const found = await change("swarm/volumes/snapshots", {}, { Name: name, Slot: number });
    listed = { slot, newest };
    fill(
      snapshots,
      el("h3", null, `Snapshots of ${slot}`),
      table(
        "Snapshots",
        ["Snapshot", "Time", "Volumes", "Size", "Owner", "Warning", "Command to restore"],
        found
          .toSorted((one, other) => seconds(other.Time) - seconds(one.Time))
          .map((each) => [
            el("code", null, each.ID.slice(0, 8)),
            timeOf(each.Time),
            each.Volumes.join(", "),
            each.Size < 0 ? "" : bytes(each.Size),
            each.Owner,
            each.Warning,
            el("code", null, restoreCommand(slot, each.ID.slice(0, 8))),
          ]),
        { empty: "No snapshots." },
      ),
      found.length > 0 &&
        el("p.quiet", null, "The command shows its plan and asks. It sets the present volumes aside."),
    );
  }

  function move({ name, number }, slot) {
    const choice = el("select");
    async function read() {
      const { Volumes } = await get("swarm/volumes", { service: name });
      const own = Volumes.filter((each) => each.Slots.includes(slot));
      return { shown: own.map((each) => [each.Name, each.NodeID, each.Slots]), own };
    }
    function ask({ own }, sure) {
      const targets = own.find((each) => each.MoveTargets?.length)?.MoveTargets ?? [];
      if (!targets.length) throw new Error(`No node can take the volumes of ${slot} now.`);
      choice.append(...targets.map((id) => el("option", { value: id }, model.nodes.get(id)?.Name ?? id)));
      const lines = [
        el(
          "p",
          null,
          `These volumes are copied while their tasks run: ${own.map(nameOf).join(", ")}. Then these tasks are stopped, and start on the other node:`,
        ),
        affected("Tasks", [...new Set(own.flatMap((each) => each.Slots))]),
        el("label", null, el("span", null, "To node"), choice),
      ];
      return sure(`Move ${slot}`, lines, "Move");
    }
    const act = () => change("swarm/volumes/move", {}, { Service: name, Slot: number, Node: choice.value });
    return confirmed(`the data of ${slot}`, { read, ask, act });
  }

  /** A volume that several services share is backed up by those with a backup label, and moves with all of them. */
  function buttons({ Slots, Backup, Backups = {}, MoveTargets = [], Missing }) {
    const isNumbered = (slot) => slotOf(slot).number > 0;
    const first = Slots.find(isNumbered);
    const backedUp = (Backup || Missing?.State === "no backup yet") && (Object.keys(Backups).find(isNumbered) ?? first);
    const moved = MoveTargets.length > 0 && first;
    return (
      (moved || backedUp) &&
      el(
        "span.buttons",
        null,
        backedUp && [action("Back up", backedUp, backUp), action("Snapshots", backedUp, showSnapshots)],
        moved && action("Move…", moved, move),
      )
    );
  }

  const poll = polled(list, REFRESH_MS, async (signal) => {
    const size = isAsked;
    isAsked = false;
    const [{ Volumes: found, Warnings }, site] = await Promise.all([
      get("swarm/volumes", { service, size, pathSizes: size }, signal),
      // Without a leader there is no report, but the manager still knows the volumes.
      get("swarm/site", {}, signal).catch((error) => (lacksLeader(error) ? null : Promise.reject(error))),
    ]).finally(() => {
      if (size) measure.disabled = false;
    });
    const own = model.services.get(service)?.Name;
    const all = joinData(
      found,
      (site?.MissingData ?? []).filter((row) => !service || row.Services.includes(own)),
    );
    const Volumes = stack ? all.filter((each) => isOfStack(model, each, stack)) : all;
    latest = Volumes;
    if (site) loaded(site, Volumes);
    measure.hidden = !Volumes.length;
    const key = (each) => `${each.NodeID}/${nameOf(each)}`;
    for (const each of Volumes) if (each.Size >= 0) sizes.set(key(each), each.Size);
    fill(
      list,
      table(
        "Data",
        ["Volume or path", "Node", "Size", "Service", "Last snapshot", "Standby", "Status", ""],
        Volumes.map((each) => [
          el("td.long", { "data-label": "Volume or path" }, nameOf(each)),
          each.NodeID ? el("a", { href: `#/node/${each.NodeID}` }, each.Node) : "unknown",
          sizes.has(key(each)) ? el("span.state", null, bytes(sizes.get(key(each)))) : "not measured",
          usersOf(each).flatMap((slot, at) => [at > 0 && ", ", user(slot)]),
          site || each.Backup?.Time ? lastSnapshot(each) : "unknown",
          each.Standby ? [each.Standby.Node, when(each.Standby.Time)].filter(Boolean).join(", ") : "",
          statusCell(each, model.nodes.get(each.NodeID)),
          !readOnly && buttons(each),
        ]),
        { empty: "No data." },
      ),
      Volumes.filter(isLeftOver).map(leftOverNote),
      ...Warnings.map((text) => el("p.quiet", null, text)),
    );
    // The first command of an outdated list would restore an older snapshot.
    if (listed && listed.newest !== newestOf(listed.slot)) await loadSnapshots(listed.slot);
  });
  return { element: el("div.data", null, list, measure, snapshots), close: poll.close };
}
