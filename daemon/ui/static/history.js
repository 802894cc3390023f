// The past of the whole swarm, which also leads to removed services.

import { changes } from "./changes.js";
import { el, fill, section, table } from "./dom.js";
import { plural } from "./format.js";
import { closeAll } from "./polling.js";
import { linkOf, timeline, timeOf } from "./timeline.js";

export function history({ readOnly }) {
  const made = readOnly ? null : changes();
  const [services, shown] = [el("div"), timeline({}, draw)];

  function draw({ Services }) {
    const rows = Services.toSorted((one, other) => Boolean(other.Failures) - Boolean(one.Failures)).map((each) => [
      el("a", { href: `#/service/${each.ID}` }, each.Name),
      each.Removed ? "removed" : "present",
      plural(each.Failures, "task"),
      each.FirstFailure ? el("a", { href: linkOf(each.FirstFailure) }, timeOf(each.FirstFailure.Time)) : "",
      each.LastFailure ? timeOf(each.LastFailure) : "",
    ]);
    fill(
      services,
      table("Services", ["Service", "State", "Failed", "First failure", "Last failure"], rows, {
        empty: "No task has failed, and no service was removed.",
      }),
    );
  }

  return {
    title: "History",
    update() {},
    close: () => closeAll(shown, made),
    element: el(
      "div.detail",
      null,
      el("div", null, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / History"), el("h1", null, "History")),
      section("Failed and removed services", services),
      shown.element,
      made?.element,
    ),
  };
}
