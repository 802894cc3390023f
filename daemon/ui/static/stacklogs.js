// The tab with the log of all services of a stack, or of one.

import { el, fill } from "./dom.js";
import { servicesLog } from "./logsources.js";
import { logViewer } from "./logviewer.js";
import { servicesOf, shortName, stackLink } from "./stackstate.js";

/** `initial`: the ID of a service; empty for all. */
export function stackLogs({ model }, stack, initial) {
  let [chosen, known] = [initial, null];
  const choice = el("select", {
    "aria-label": "Service",
    change: () => {
      chosen = choice.value;
      history.replaceState(null, "", stackLink(stack, "logs", chosen));
      show();
    },
  });
  const viewer = logViewer(stack, choice);
  const missing = el("div", { role: "status" });

  function show() {
    const ids = chosen ? [chosen] : servicesOf(model, stack).map((service) => service.ID);
    viewer.show(servicesLog(model, ids, chosen ? { services: chosen } : { stack }, stack));
  }

  return {
    element: el("section.stacklog", { "aria-label": "Logs" }, missing, viewer.element),
    close: viewer.close,
    update() {
      const down = [...model.nodes.values()].filter((node) => node.State !== "ready").map((node) => node.Name);
      fill(
        missing,
        down.length > 0 && el("p.note", null, `This log has no lines from nodes that are down: ${down.join(", ")}.`),
      );
      const services = servicesOf(model, stack);
      const ids = services.map((service) => service.ID);
      if (!model.whole || ids.join() === known) return;
      known = ids.join();
      if (!ids.includes(chosen)) chosen = "";
      fill(
        choice,
        el("option", { value: "" }, "All services"),
        services.map((service) => el("option", { value: service.ID }, shortName(stack, service.Name))),
      );
      choice.value = chosen;
      show();
    },
  };
}
