// Asks the managers what further replicas would do to a service's data, as `shoal scale` does.

import { change } from "./api.js";
import { el } from "./dom.js";

/** Return whether to go on. A dialog takes the place of `--allow-empty-volumes`. Throws for what no flag allows. */
export async function confirmScaling(spec, count, sure) {
  const refusals = await fetchRefusals(spec, count);
  if (!refusals.length) return true;
  const binding = refusals.find((refusal) => !refusal.Place);
  if (binding) throw new Error(`Nothing was scaled. ${binding.Text}`);
  const sentences = refusals.flatMap((refusal) => [refusal.Text, ...(refusal.Remedies ?? [])]);
  return sure(
    `Scale ${spec.Name}`,
    sentences.map((text) => el("p", null, `${text}.`)),
    "Scale without that data",
  );
}

async function fetchRefusals(spec, count) {
  if (count <= (spec.Mode.Replicated?.Replicas ?? 1) || !spec.TaskTemplate.ContainerSpec?.Mounts?.length) return [];
  // The route needs a stack, but the counts may be those of any services.
  const stack = spec.Labels?.["com.docker.stack.namespace"] || spec.Name;
  return (
    (await change(`swarm/stacks/${encodeURIComponent(stack)}/data-plan`, {}, { Counts: { [spec.Name]: count } }))
      .Refusals ?? []
  );
}
