// Labels as the lines of a field, and a user's edit of them. No elements here.

/** The labels that survive being written as lines. An edit leaves the others as they are. */
export const textOf = (labels) =>
  Object.entries(labels ?? {})
    .filter(([name, value]) => !/[\r\n=]|^\s|\s$|^$/.test(name) && !/[\r\n]|\s$/.test(value))
    .map(([name, value]) => `${name}=${value}`)
    .join("\n");

function parse(text) {
  const lines = text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  const nameless = lines.find((line) => line.startsWith("="));
  if (nameless) throw new Error(`Invalid label ${nameless}: it needs a name. Example: disk=ssd`);
  return new Map(lines.map((line) => line.split(/=(.*)/s)).map(([name, value = ""]) => [name.trim(), value]));
}

/** The `present` labels with the user's changes from the text `before` to the text `after`. So a label that somebody
 * else has set meanwhile stays. Throws if both have changed the same one. */
export function withEdit(present, before, after) {
  const [labels, old, typed] = [new Map(Object.entries(present ?? {})), parse(before), parse(after)];
  for (const name of new Set([...old.keys(), ...typed.keys()])) {
    if (old.get(name) === typed.get(name)) continue;
    if (![old.get(name), typed.get(name)].includes(labels.get(name)))
      throw new Error(
        `Nothing was changed: the label ${name} has changed meanwhile. Reload the page to see its value.`,
      );
    if (typed.has(name)) labels.set(name, typed.get(name));
    else labels.delete(name);
  }
  return Object.fromEntries(labels);
}
