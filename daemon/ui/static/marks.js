// A task as a mark: its kind has a colour (style.css) and a shape, so that neither alone has to tell.

import { svg } from "./dom.js";
import { KINDS } from "./model.js";

const SHAPES = {
  running: (x, y, r) => `M${x - r} ${y - r}h${2 * r}v${2 * r}h${-2 * r}z`,
  starting: (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`,
  waiting: (x, y, r) => `M${x} ${y - r}l${r * 1.1} ${2 * r}h${-2.2 * r}z`,
  failed: (x, y, r) => `M${x - r} ${y - r}l${2 * r} ${2 * r}M${x + r} ${y - r}l${-2 * r} ${2 * r}`,
  leaving: (x, y, r) => `M${x - r} ${y}h${2 * r}`,
  done: (x, y, r) => `M${x - r} ${y}l${r * 0.7} ${r * 0.8}L${x + r} ${y - r * 0.8}`,
};

/** One mark by itself, for tables and the legend. */
export function mark(kind) {
  const box = svg("svg", { viewBox: "0 0 12 12", width: 12, height: 12, class: "mark", "aria-hidden": "true" });
  box.append(svg("path", { d: SHAPES[kind](6, 6, 4), class: kind }));
  return box;
}

/** Many of them in rows, as one path for each kind: a thousand nodes are a few thousand elements. */
export class Marks {
  constructor() {
    this.element = svg("svg", { class: "marks", "aria-hidden": "true" });
    this.paths = {}; // made when they are needed: most nodes have tasks of one kind
    this.tasks = [];
  }

  /** `tasks`: each with its kind; `cell`: the room of one in pixels; `hit`: the service that is pointed at. */
  draw(tasks, width, cell, hit) {
    const columns = Math.max(1, Math.floor(width / cell));
    const [half, r] = [cell / 2, cell * 0.32];
    const parts = Object.fromEntries(["hit", "fresh", ...Object.keys(KINDS)].map((kind) => [kind, []]));
    const now = performance.now();
    tasks.forEach((task, at) => {
      const [x, y] = [(at % columns) * cell + half, Math.floor(at / columns) * cell + half];
      parts[task.kind].push(SHAPES[task.kind](x, y, r));
      if (now - task.arrived < 1500) parts.fresh.push(SHAPES.starting(x, y, half * 0.95));
      if (hit && task.service === hit) parts.hit.push(SHAPES.running(x, y, half * 0.95));
    });
    for (const [kind, part] of Object.entries(parts)) {
      const d = part.join("");
      if (!d && !this.paths[kind]) continue;
      this.paths[kind] ??= this.element.appendChild(svg("path", { class: kind }));
      if (this.paths[kind].getAttribute("d") !== d) this.paths[kind].setAttribute("d", d);
    }
    this.ringed = parts.fresh.length > 0;
    this.element.setAttribute("width", columns * cell);
    this.element.setAttribute("height", Math.max(1, Math.ceil(tasks.length / columns)) * cell);
    [this.tasks, this.columns, this.cell] = [tasks, columns, cell];
  }

  /** The task under the pointer. */
  at(event) {
    const box = this.element.getBoundingClientRect();
    const [column, row] = [event.clientX - box.left, event.clientY - box.top].map((each) =>
      Math.floor(each / this.cell),
    );
    if (column < 0 || row < 0 || column >= this.columns) return undefined;
    return this.tasks[row * this.columns + column];
  }
}
