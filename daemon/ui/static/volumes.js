// The volumes of all nodes or of one service, with their backups, standby copies and moves.

import { change, get } from "./api.js";
import { affected, sure } from "./dialogs.js";
import { el, fill, section, table } from "./dom.js";
import { before, bytes, seconds } from "./format.js";
import { doing } from "./forms.js";
import { polled } from "./polling.js";
import { timeOf } from "./timeline.js";

const REFRESH_MS = 5000;
const SIZES_EVERY = 12; // refreshes: measuring reads the inode of every file

const when = (time) => (time ? before(seconds(time)) : "none yet");
const share = (progress) => (progress ? `, ${bytes(progress.CopiedBytes)} of ${bytes(progress.TotalBytes)}` : "");

function status({ Status, Transfer, Backup, Standby }) {
  return [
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

/** The service and the slot's number in `db.1`. */
function slotOf(text) {
  const [, name = text, number = 0] = /^(.*)\.(\d+)$/.exec(text) ?? [];
  return { name, number: Number(number) };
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

/** Whether the stack has created the volume, or one of its services uses it. */
export function isOfStack(model, volume, stack) {
  const users = new Set([...volume.Slots.map((slot) => slotOf(slot).name), ...(volume.NamedBy ?? [])]);
  return (
    volume.Stack === stack ||
    [...model.services.values()].some((service) => service.Stack === stack && users.has(service.Name))
  );
}

/** Of a `service`, by its ID, of a `stack`, or else all volumes. */
export function volumeList({ model, readOnly }, { service = "", stack = "" } = {}) {
  const [list, snapshots, sizes] = [el("div", null, el("p.quiet", null, "Not known yet.")), el("div"), new Map()];
  let [round, isAsked] = [0, false];
  const measure = el(
    "button.measure",
    {
      type: "button",
      hidden: true,
      title: "Reads the volumes of all stacks",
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

  async function showSnapshots({ name, number }, slot) {
    const found = await change("swarm/volumes/snapshots", {}, { Name: name, Slot: number });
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
    snapshots.scrollIntoView({ block: "nearest" });
  }

  async function move({ name, number }, slot) {
    // The button outlasts changes of its row.
    const { Volumes } = await get("swarm/volumes", { service: name });
    const own = Volumes.filter((each) => each.Slots.includes(slot));
    const targets = own.find((each) => each.MoveTargets?.length)?.MoveTargets ?? [];
    if (!targets.length) throw new Error(`No node can take the volumes of ${slot} now.`);
    const choice = el(
      "select",
      null,
      targets.map((id) => el("option", { value: id }, model.nodes.get(id)?.Name ?? id)),
    );
    const lines = [
      el(
        "p",
        null,
        `These volumes are copied while their tasks run: ${own.map((each) => each.Name).join(", ")}. Then these tasks are stopped, and start on the other node:`,
      ),
      affected("Tasks", [...new Set(own.flatMap((each) => each.Slots))]),
      el("label", null, el("span", null, "To node"), choice),
    ];
    return (
      (await sure(`Move ${slot}`, lines, "Move")) &&
      change("swarm/volumes/move", {}, { Service: name, Slot: number, Node: choice.value })
    );
  }

  /** A volume that several services share is backed up by those with a backup label, and moves with all of them. */
  function buttons({ Slots, Backup, Backups = {}, MoveTargets = [] }) {
    const isNumbered = (slot) => slotOf(slot).number > 0;
    const first = Slots.find(isNumbered);
    const backedUp = Backup && (Object.keys(Backups).find(isNumbered) ?? first);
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
    // The request of a stack's page measures the volumes of all stacks, so the user has to ask for it.
    const size = stack ? isAsked : round % SIZES_EVERY === 0;
    [round, isAsked] = [round + 1, false];
    const { Volumes: all, Warnings } = await get("swarm/volumes", { service, size: String(size) }, signal).finally(
      () => {
        if (size) measure.disabled = false;
      },
    );
    const Volumes = stack ? all.filter((each) => isOfStack(model, each, stack)) : all;
    measure.hidden = !stack || !Volumes.length;
    const key = (each) => `${each.NodeID}/${each.Name}`;
    for (const each of Volumes) if (each.Size >= 0) sizes.set(key(each), each.Size);
    fill(
      list,
      table(
        "Volumes",
        ["Volume", "Node", "Size", "Service", "Last backup", "Standby", "Status", ""],
        Volumes.map((each) => [
          each.Name,
          el("a", { href: `#/node/${each.NodeID}` }, each.Node),
          sizes.has(key(each)) ? bytes(sizes.get(key(each))) : "not measured",
          each.Slots.flatMap((slot, at) => [at > 0 && ", ", user(slot)]),
          each.Backup ? when(each.Backup.Time) : each.Slots.length ? "no backups" : isLeftOver(each) ? "see below" : "",
          each.Standby ? [each.Standby.Node, when(each.Standby.Time)].filter(Boolean).join(", ") : "",
          status(each)
            ? el(each.Backup?.Error || each.Standby?.Error ? "span.problem" : "span", null, status(each))
            : "–",
          !readOnly && buttons(each),
        ]),
        { empty: "No volumes." },
      ),
      Volumes.filter(isLeftOver).map(leftOverNote),
      ...Warnings.map((text) => el("p.quiet", null, text)),
    );
  });
  return { element: el("div", null, list, measure, snapshots), close: poll.close };
}

export function volumes(context) {
  const list = volumeList(context);
  const head = el(
    "div",
    null,
    el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Volumes"),
    el("h1", null, "Volumes"),
  );
  return {
    title: "Volumes",
    element: el("div.detail", null, head, section("All nodes", list.element)),
    update() {},
    close: list.close,
  };
}
