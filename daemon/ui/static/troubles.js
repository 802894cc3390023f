// The list of problems.

import { el, fill } from "./dom.js";
import { dateTime, seconds } from "./format.js";

/** The first `most` problems, and a button for the others. */
export function troubleList(most) {
  let [troubles, showsAll] = [[], false];
  const list = el("div");
  const more = el("button.others", {
    type: "button",
    hidden: true,
    click: () => {
      showsAll = !showsAll;
      show(troubles);
    },
  });
  function show(now) {
    troubles = now;
    fill(
      list,
      troubles.length > 0 && el("ul.troubles", null, troubles.slice(0, showsAll ? Infinity : most).map(troubleLine)),
    );
    more.hidden = troubles.length <= most;
    more.setAttribute("aria-expanded", showsAll);
    fill(more, showsAll ? "Show fewer" : `Show ${troubles.length - most} more`);
  }
  return { element: el("div", null, list, more), show };
}

function troubleLine({ tone, href, text, why, cure, since, consequences = [] }) {
  return el(
    `li.${tone}`,
    null,
    href ? el("a", { href }, text) : el("b", null, text),
    why && el("span.why", null, why),
    since && el("small", null, ` since ${dateTime(seconds(since))}`),
    cure && el("span.cure", null, cure),
    consequences.length > 0 && el("ul", { "aria-label": "Consequences" }, consequences.map(troubleLine)),
  );
}
