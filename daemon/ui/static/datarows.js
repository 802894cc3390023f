// Joins the list of volumes with the site's report on the data that a restore would lack. No elements here.

/** The service and the slot's number in `db.1`. */
export function slotOf(text) {
  const [, name = text, number = 0] = /^(.*)\.(\d+)$/.exec(text) ?? [];
  return { name, number: Number(number) };
}

/** The slots and services that use it. */
export const usersOf = ({ Slots, NamedBy = [], AnonymousMounts = {} }) => [
  ...Slots,
  ...NamedBy,
  ...Object.keys(AnonymousMounts),
];

/** A volume that no service mounts by its name is deleted with its task's container. */
export const endsWithTask = ({ Slots, NamedBy = [], AnonymousMounts = {} }) =>
  Slots.length + NamedBy.length === 0 && Object.keys(AnonymousMounts).length > 0;

/** A host's directory or file is known by its path, and an anonymous volume by its place in the container. */
export function nameOf({ Name, Driver, Path, AnonymousMounts = {} }) {
  const [target] = Object.values(AnonymousMounts);
  if (target) return `${Name.slice(0, 12)} (anonymous, at ${target})`;
  return Driver === "bind" ? Path : Name;
}

/** Whether the stack has created the volume, or one of its services uses it. */
export function isOfStack(model, volume, stack) {
  const users = new Set(usersOf(volume).map((slot) => slotOf(slot).name));
  return (
    volume.Stack === stack ||
    [...model.services.values()].some((service) => service.Stack === stack && users.has(service.Name))
  );
}

/** `missing`: a row of the report's `MissingData`, which has the names of `manager/site/coverage.py`. */
function describes(missing, volume) {
  const names = [
    `volume ${volume.Name}`,
    `directory ${volume.Path}`,
    ...Object.values(volume.AnonymousMounts ?? {}).map((target) => `anonymous volume at ${target}`),
  ];
  const name = missing.Name.replace(/ of replica \d+$/, "");
  return names.includes(name) && usersOf(volume).some((slot) => missing.Services.includes(slotOf(slot).name));
}

/** The volumes, each with its row of `missingData` as `Missing`. Data that only the report knows, as on a node that
 * does not respond, follows without a node. */
export function joinData(volumes, missingData) {
  const joined = volumes.map((volume) => ({ ...volume, Missing: missingData.find((row) => describes(row, volume)) }));
  const others = missingData
    .filter((row) => !volumes.some((volume) => describes(row, volume)))
    .map((row) => ({ Name: row.Name, Node: "", NodeID: "", Size: -1, Slots: [], NamedBy: row.Services, Missing: row }));
  const isUsed = (volume) => usersOf(volume).length > 0;
  return [...joined.filter(isUsed), ...others, ...joined.filter((volume) => !isUsed(volume))];
}

const STATES = {
  "no backup": { isAtRisk: true },
  "no backup yet": { isAtRisk: true },
  disposable: { why: "the label shoal.disposable says that it may be lost" },
};

/** Why a row has no snapshot: a `state`, the reason or the remedy as `why`, and whether it `isAtRisk`. */
export function explainAbsence(volume) {
  if (volume.Missing) {
    const { State: state, Hint: hint, Paths: paths } = volume.Missing;
    const why = paths.length === 1 ? hint.replace(/PATH$/, () => paths[0]) : hint;
    return { state, why, isAtRisk: false, ...STATES[state] };
  }
  if (volume.Backup) return { state: "no backup yet", why: "", isAtRisk: true };
  const why = usersOf(volume).length ? "no backup covers this copy" : "backups cover only the data of services";
  return { state: "no backup", why, isAtRisk: false };
}
