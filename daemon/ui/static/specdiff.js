// How two specs of a service differ.

import { table } from "./dom.js";
import { bytes, duration, image } from "./format.js";

/** Settings that are not the same in two specs. */
export function differences(before, now) {
  const [old, fresh] = [new Map(leaves(before)), new Map(leaves(now))];
  return [...new Set([...old.keys(), ...fresh.keys()])]
    .filter((path) => old.get(path) !== fresh.get(path))
    .map((path) => [path, ...shortened([old.get(path), fresh.get(path)].map((value) => inWords(path, value)))]);
}

/** Two values in the shortest form in which they differ. The images of a reused tag differ only by their digests. */
function shortened(values) {
  const digests = values.map((value) => value.replace(/@sha256:([0-9a-f]{12})[0-9a-f]{52}$/, "@$1"));
  return [values.map(image), digests].find(([one, other]) => one !== other) ?? values;
}

/** A setting's value with its unit. */
function inWords(path, value) {
  if (value === undefined) return "–";
  if (/(Delay|Monitor|Window|Interval|Timeout|StartPeriod|StopGracePeriod)$/.test(path) && Number(value))
    return duration(Number(value));
  if (/Bytes$/.test(path)) return bytes(Number(value));
  return /NanoCPUs$/.test(path) ? `${Number(value) / 1e9} CPUs` : value;
}

function* leaves(value, path = "") {
  if (value === null || typeof value !== "object") yield [path, String(value)];
  else for (const [name, each] of Object.entries(value)) yield* leaves(each, path ? `${path}.${name}` : name);
}

export const changeTable = (from, to) =>
  table(
    "Changes",
    ["Setting", "Now", "Then"],
    differences(from, to).map(([name, ...values]) => [
      name.replace(/^TaskTemplate\.(ContainerSpec\.)?/, ""),
      ...values,
    ]),
    { empty: "No setting changes." },
  );
