// The removal of a stack.

import { changeStack, get } from "./api.js";
import { endsWithTask, isOfStack, nameOf } from "./datarows.js";
import { el } from "./dom.js";
import { doing } from "./forms.js";
import { dismiss, planned } from "./operations.js";

export function removal({ model }, stack) {
  async function describeData() {
    const { Volumes, Warnings } = await get("swarm/volumes");
    const volumes = Volumes.filter((volume) => isOfStack(model, volume, stack) && !endsWithTask(volume)).map(
      (volume) => `${nameOf(volume)} on ${volume.Node}`,
    );
    const data = volumes.length
      ? `This data stays, but gets no further backups: ${volumes.join(", ")}.`
      : "No named volume of this stack was found.";
    // These are not listed: each new task has others, so the dialog of a crashing stack would always be outdated.
    return [data, "Anonymous volumes are deleted.", ...Warnings].join(" ");
  }
  async function remove() {
    const page = location.hash;
    const succeeded = await planned(stack, {
      title: `Remove ${stack}`,
      verb: "Remove",
      note: describeData,
      words: ["Removing…", "Removed.", "The removal did not succeed."],
      plan: () => changeStack(stack, "plan-remove"),
      run: ({ Services }) => changeStack(stack, "remove", { Services }),
    });
    if (succeeded) dismiss(stack); // a later stack may have this name
    if (succeeded && location.hash === page) location.hash = "#/";
    return succeeded;
  }
  const button = el("button.danger", { type: "button", click: () => doing(button, remove) }, "Remove the stack…");
  return el(
    "section.removal",
    { "aria-label": "Removal" },
    el("h2", null, "Removal"),
    el(
      "p",
      null,
      "Removes the stack's services, networks, secrets and configs, and a Compose file that is stored here. ",
      "Its named volumes stay on their nodes, and its backups in their repository. Anonymous volumes, and files that containers have written outside volumes, are lost.",
    ),
    el("p.quiet", null, "To delete the volumes too, run ", el("code", null, `shoal rm ${stack} --volumes`), "."),
    button,
  );
}
