// The volumes of all nodes, with their backups, standby copies and moves.

import { get } from "./api.js";
import { before, bytes, el, fill, section, table } from "./dom.js";
import { spot } from "./forms.js";

const REFRESH_MS = 5000;
const SIZES_EVERY = 12; // refreshes: measuring reads the inode of every file

const when = (time) => (time ? before(Date.parse(time) / 1000) : "none yet");
const share = (progress) => (progress ? `, ${bytes(progress.CopiedBytes)} of ${bytes(progress.TotalBytes)}` : "");

function status({ Status, Transfer, Backup, Standby }) {
  return [
    Status,
    Transfer && `${Transfer.Kind} to ${Transfer.Target}: ${Transfer.State}${share(Transfer.Progress)}${Transfer.Message && ` (${Transfer.Message})`}`,
    Backup?.Running ? `backing up${share(Backup.Progress)}` : Backup?.Error && `backup failed: ${Backup.Error}`,
    Standby?.Error ? `standby failed: ${Standby.Error}` : Standby?.Progress && `refreshing the standby${share(Standby.Progress)}`,
  ].filter(Boolean).join("; ");
}

export function volumes() {
  const [head, list, sizes] = [el("div"), el("div"), new Map()];
  let [round, due, closed] = [0, null, false];

  async function load() {
    try {
      const { Volumes, Warnings } = await get("swarm/volumes", { size: String(round++ % SIZES_EVERY === 0) });
      const key = (each) => `${each.NodeID}/${each.Name}`;
      for (const each of Volumes) if (each.Size >= 0) sizes.set(key(each), each.Size);
      fill(list, table("Volumes", ["Volume", "Node", "Size", "Service", "Last backup", "Standby", "Status"], Volumes.map((each) => [
        each.Name, each.Node, sizes.has(key(each)) ? bytes(sizes.get(key(each))) : "", each.Slots.join(", "),
        each.Backup ? when(each.Backup.Time) : "",
        each.Standby ? [each.Standby.Node, when(each.Standby.Time)].filter(Boolean).join(", ") : "",
        status(each)]), { empty: "No volumes." }), ...Warnings.map((text) => el("p.quiet", null, text)));
    } finally {
      if (!closed) due = setTimeout(() => spot(head, load), REFRESH_MS);
    }
  }

  fill(head, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Volumes"), el("h1", null, "Volumes"));
  spot(head, load);
  return { title: "Volumes", element: el("div.detail", null, head, section("All nodes", list)), update() {}, close() {
    closed = true;
    clearTimeout(due);
  } };
}
