// All nodes with their tasks: a tile for each, drawn anew when something changed there.

import { el, fill, meter, table } from "./dom.js";
import { bytes, percent, plural } from "./format.js";
import { Marks, mark } from "./marks.js";
import { byName, KINDS } from "./model.js";

const FEW = 12;
const MANY = 100;
const PADDING = 18; // of a tile, in style.css

export class Picture {
  constructor(model) {
    this.model = model;
    this.tiles = new Map();
    this.hit = null;
    this.words = "";
    this.grid = el("div.nodes");
    this.text = el("div.numbers", { hidden: true });
    this.element = el("div", null, this.grid, this.text);
    this.sizes = new ResizeObserver(() => this.draw(true));
    this.sizes.observe(this.grid);
    this.stale = new Set(); // tiles to draw: those in sight at once, others when there is time
    this.seen = new IntersectionObserver(
      (entries) => {
        for (const { target, isIntersecting } of entries) this.tiles.get(target.dataset.id)?.appear(isIntersecting);
        this.#flush();
      },
      { rootMargin: "400px" },
    );
    this.idle = null;
  }

  close() {
    this.sizes.disconnect();
    this.seen.disconnect();
    clearTimeout(this.idle);
  }

  /** As a table, for those who want words or numbers. */
  asText(wanted) {
    [this.grid.hidden, this.text.hidden] = [wanted, !wanted];
    this.draw(true);
  }

  /** A new mark is ringed for a moment; then the ring has to go. */
  settle() {
    this.draw(
      false,
      [...this.tiles].filter(([, tile]) => tile.marks.ringed).map(([id]) => id),
    );
  }

  /** Show where the tasks of a service are. */
  point(service) {
    if (this.hit === service) return;
    this.hit = service;
    this.draw(true);
  }

  update(touched, words) {
    const filtered = words !== this.words;
    this.words = words;
    if (
      touched.all ||
      filtered ||
      (words && touched.nodes.size) ||
      [...touched.nodes].some((id) => !this.tiles.has(id))
    )
      this.#arrange();
    this.draw(touched.all || filtered, touched.nodes);
    for (const id of touched.uses) this.tiles.get(id)?.measure();
  }

  #arrange() {
    const nodes = [...this.model.nodes.values()]
      .filter((node) => !this.words || this.model.isNamed(node, this.words))
      .sort((one, other) => byName(one.Name, other.Name));
    const many = nodes.length > MANY;
    if (many) nodes.sort((one, other) => (one.State === "ready") - (other.State === "ready")); // nobody reads a thousand
    const ids = ["", ...nodes.map((node) => node.ID)];
    for (const [id, tile] of this.tiles) {
      if (!ids.includes(id)) {
        tile.element.remove();
        this.seen.unobserve(tile.element);
        this.stale.delete(tile);
        this.tiles.delete(id);
      }
    }
    for (const id of ids) {
      if (this.tiles.has(id)) continue;
      const tile = new Tile(this.model, id);
      this.tiles.set(id, tile);
      this.seen.observe(tile.element);
    }
    const wanted = ids.map((id) => this.tiles.get(id).element);
    if (wanted.some((tile, at) => this.grid.children[at] !== tile)) this.grid.replaceChildren(...wanted);
    this.grid.classList.toggle("few", nodes.length <= FEW);
    this.grid.classList.toggle("many", many);
    this.cell = nodes.length <= FEW ? 20 : many ? 10 : 13;
  }

  draw(all, ids = []) {
    if (!this.text.hidden) return this.#write();
    const tiles = all ? this.tiles.values() : [...ids].map((id) => this.tiles.get(id)).filter(Boolean);
    for (const tile of tiles) this.stale.add(tile);
    this.#flush();
    return undefined;
  }

  /** Draw what is in sight; the rest in small pieces. */
  #flush(spare = 0) {
    const room = (this.grid.children[1]?.clientWidth ?? 0) - PADDING;
    if (room <= 0) return;
    const [width, cell, end] = [room, this.cell, performance.now() + spare];
    for (const tile of this.stale) {
      if (!tile.inSight && performance.now() >= end) continue;
      this.stale.delete(tile);
      tile.draw(width, cell, this.hit);
    }
    clearTimeout(this.idle);
    if (this.stale.size) this.idle = setTimeout(() => this.#flush(8), 60);
  }

  #write() {
    const { model } = this;
    const rows = [...this.tiles.keys()].filter(Boolean).map((id) => {
      const [node, reserved, use] = [model.nodes.get(id), model.reserved(id), model.use(id)];
      const tasks = model.tasksOf(model.ofNode, id);
      const running = tasks.filter((task) => model.kind(task) === "running").length;
      const [cpus, kept] = [node.NanoCPUs, reserved.cpus].map((each) => +(each / 1e9).toFixed(2));
      return [
        el("a", { href: `#/node/${id}` }, node.Name),
        model.isSilent(id) ? "unreachable" : node.State,
        node.Availability,
        id === model.leader ? "leader" : node.Role,
        `${running} of ${tasks.length}`,
        part(use?.cpu, 1, cpus),
        kept,
        part(use?.memory, node.MemoryBytes, bytes(node.MemoryBytes)),
        bytes(reserved.memory),
        part(use?.disk, use?.diskSize, bytes(use?.diskSize)),
      ];
    });
    fill(
      this.text,
      table(
        "Nodes",
        [
          "Node",
          "State",
          "Availability",
          "Role",
          "Running tasks",
          "CPUs used",
          "reserved",
          "Memory used",
          "reserved",
          "Disk used",
        ],
        rows,
      ),
    );
  }
}

const part = (used, all, words) => (used === undefined || !all ? "–" : `${percent(used / all)} of ${words}`);

class Tile {
  constructor(model, id) {
    [this.model, this.id] = [model, id];
    this.marks = new Marks();
    this.head = el("span.head");
    this.body = el("span.body", null, this.marks.element);
    this.bars = el("span.bars");
    this.inSight = !id;
    this.element = el("a.node", {
      "data-id": id,
      href: id ? `#/node/${id}` : "#/",
      click: (event) => {
        const task = event.detail && this.marks.at(event); // a key press has no place
        if (!task) return;
        event.preventDefault();
        location.hash = `#/task/${task.id}`;
      },
      mousemove: (event) => {
        const task = this.marks.at(event);
        this.element.title = task
          ? `${model.taskName(task)} ${KINDS[task.kind]}${task.reason ? `: ${task.reason}` : ""}`
          : "";
      },
    });
  }

  appear(inSight) {
    this.inSight = inSight || !this.id;
    this.measure();
  }

  draw(width, cell, hit) {
    if (!this.body.isConnected) this.element.append(this.head, this.body, this.bars);
    const { model, id } = this;
    const tasks = model.tasksOf(model.ofNode, id).map((task) => Object.assign(task, { kind: model.kind(task) }));
    tasks.sort((one, other) => model.rank(one.service) - model.rank(other.service) || one.slot - other.slot);
    this.marks.draw(tasks, width, cell, hit);
    if (id) this.#label(model.nodes.get(id), tasks);
    else {
      this.element.hidden = !tasks.length;
      this.element.classList.add("nowhere");
      this.head.replaceChildren(el("b", null, "No node yet"));
      this.element.setAttribute("aria-label", `${plural(tasks.length, "task")} without a node`);
      if (tasks.length) this.element.href = `#/service/${tasks[0].service}`;
    }
  }

  #label(node, tasks) {
    const leads = node.ID === this.model.leader;
    const silent = this.model.isSilent(node.ID);
    const state =
      node.State !== "ready"
        ? node.State
        : silent
          ? "unreachable"
          : node.Availability !== "active"
            ? node.Availability
            : "";
    const role = leads ? "leader" : node.Role === "manager" ? "manager" : "";
    const running = tasks.filter((task) => task.kind === "running").length;
    const words = `${node.Name}: ${state || "ready"}${role ? `, ${role}` : ""}, ${running} of ${plural(tasks.length, "task")} running`;
    this.measure();
    if (this.shown === words) return;
    this.shown = words;
    this.element.setAttribute("aria-label", words);
    this.element.classList.toggle("down", node.State !== "ready" || silent);
    this.element.classList.toggle("idle", node.Availability !== "active");
    this.head.replaceChildren(el("b", null, node.Name), el(state ? "i.state" : "i", null, state || role));
  }

  /** What its host uses, and what its tasks reserve. */
  measure() {
    const node = this.model.nodes.get(this.id);
    if (!node || !this.inSight) return; // of a thousand, few are
    const [reserved, use] = [this.model.reserved(this.id), this.model.use(this.id)];
    fill(
      this.bars,
      bar("CPU", use?.cpu, node.NanoCPUs ? reserved.cpus / node.NanoCPUs : 0),
      bar(
        "Mem",
        use && node.MemoryBytes ? use.memory / node.MemoryBytes : null,
        node.MemoryBytes ? reserved.memory / node.MemoryBytes : 0,
      ),
    );
  }
}

/** Both parts of 1; `used` is null where a node does not tell. */
function bar(name, used, reserved) {
  const track = meter(used ?? 0, used > 0.9 ? "full" : "");
  const kept = el("i");
  kept.style.width = `${100 * Math.min(1, reserved)}%`;
  track.prepend(kept);
  const words = `${used === null ? "" : `${percent(used)} used, `}${percent(reserved)} reserved`;
  return el("span.bar", { title: `${name}: ${words}` }, el("small", null, name), track);
}

export const legend = () =>
  el(
    "ul.legend",
    { "aria-label": "Legend" },
    Object.entries(KINDS).map(([kind, words]) => el("li", null, mark(kind), words)),
    el("li.bars-only", null, meter(1), "used"),
    el("li.bars-only", null, el("span.track", null, el("i.whole")), "reserved"),
  );
