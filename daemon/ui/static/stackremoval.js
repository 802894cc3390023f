// The removal of a stack.

import { changeStack, get } from "./api.js";
import { affected, sure } from "./dialogs.js";
import { el } from "./dom.js";
import { plural } from "./format.js";
import { doing } from "./forms.js";
import { servicesOf } from "./stackstate.js";
import { isOfStack } from "./volumes.js";

export function removal({ model }, stack) {
  async function remove() {
    const services = servicesOf(model, stack);
    const { Volumes, Warnings } = await get("swarm/volumes");
    const volumes = Volumes.filter((volume) => isOfStack(model, volume, stack));
    const lines = [
      el("p", null, `This stops and removes ${plural(services.length, "service")}, and the stack's networks, secrets and configs.`),
      affected("Services", services.map((service) => service.Name)),
      el("p", null, volumes.length ? "This data stays, but gets no further backups:" : "No volume of this stack was found."),
      volumes.length > 0 && affected("Volumes", volumes.map((volume) => `${volume.Name} on ${volume.Node}`)),
      ...Warnings.map((text) => el("p.note", null, text)),
    ];
    if (!await sure(`Remove ${stack}`, lines, "Remove")) return false;
    await changeStack(stack, "remove", { Services: services.map((service) => service.Name) });
    location.hash = "#/";
    return true;
  }
  const button = el("button.danger", { type: "button", click: () => doing(button, remove) }, "Remove the stack…");
  return el("section.removal", { "aria-label": "Removal" }, el("h2", null, "Removal"),
    el("p", null, "Removes the stack's services, networks, secrets and configs, and a Compose file that is stored here. ",
      "Its volumes stay on their nodes, and its backups in their repository. Files that containers have written outside volumes are lost."),
    el("p.quiet", null, "To delete the volumes too, run ", el("code", null, `shoal rm ${stack} --volumes`), "."), button);
}
