// What has happened, the newest first. Only what is new is added, so that it alone is read out.

import { el } from "./dom.js";
import { dateTime } from "./format.js";

const SHOWN = 60;

export class Events {
  /** `routine`: also the everyday work of this host's engine. */
  constructor(model, { routine = true } = {}) {
    this.model = model;
    this.routine = routine;
    this.latest = null;
    this.pasts = 0;
    this.list = el("ol.events", { "aria-live": "polite", "aria-relevant": "additions" });
    this.none = el("p.quiet", null, "No events yet.");
    this.element = el("div", null, this.none, this.list);
  }

  update() {
    const events = this.model.log.events.filter((event) => this.routine || !event.routine);
    if (this.pasts !== this.model.log.pasts) {
      [this.pasts, this.latest] = [this.model.log.pasts, null];
      this.list.replaceChildren();
    }
    const seen = events.indexOf(this.latest);
    const fresh = events.slice(0, seen < 0 ? SHOWN : seen);
    this.list.prepend(...fresh.map(line));
    while (this.list.childElementCount > SHOWN) this.list.lastChild.remove();
    this.latest = events[0] ?? null;
    this.none.hidden = events.length > 0;
  }
}

function line({ tone, text, href, time }) {
  const date = new Date(time * 1000);
  return el(
    tone ? `li.${tone}` : "li",
    null,
    el("time", { datetime: date.toISOString() }, dateTime(time)),
    href ? el("a", { href }, text) : el("span", null, text),
  );
}
