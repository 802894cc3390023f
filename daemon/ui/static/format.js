// Numbers, times and names in words. No elements here.

export function bytes(count) {
  if (!count) return "0 B";
  const power = Math.max(0, Math.min(Math.floor(Math.log(count) / Math.log(1000)), 4));
  const value = count / 1000 ** power;
  return `${value < 10 && power ? value.toFixed(1) : Math.round(value)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** A span of nanoseconds, as people type it: 1m30s. */
export function duration(span) {
  const whole = Math.floor(span / 1e9);
  const parts = [
    [Math.floor(whole / 3600), "h"],
    [Math.floor(whole / 60) % 60, "m"],
    [(whole % 60) + (span % 1e9) / 1e9, "s"],
  ];
  return (
    parts
      .filter(([count]) => count)
      .map(([count, unit]) => `${+count.toFixed(3)}${unit}`)
      .join("") || "0s"
  );
}

/** As `ago`, in a sentence. */
export const before = (seconds) => (ago(seconds) === "now" ? "just now" : `${ago(seconds)} ago`);

export function ago(seconds, now = Date.now() / 1000) {
  const passed = Math.max(0, Math.round(now - seconds));
  for (const [size, name] of [
    [31557600, "y"],
    [86400, "d"],
    [3600, "h"],
    [60, "min"],
  ]) {
    if (passed >= size) return `${Math.floor(passed / size)} ${name}`;
  }
  return passed < 10 ? "now" : `${passed} s`;
}

export const seconds = (time) => Date.parse(time) / 1000;

/** The day and the time, in the browser's time zone. Another year than this one is named. */
export function dateTime(time) {
  const date = new Date(time * 1000);
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short", year })} ${date.toLocaleTimeString("en-GB")}`;
}

const numbers = new Intl.NumberFormat("en");
export const plural = (count, one, many = `${one}s`) => `${numbers.format(count)} ${count === 1 ? one : many}`;
export const image = (name) => (name ?? "").replace(/@sha256:[0-9a-f]{64}$/, "").replace(/^sha256:(.{12}).*/, "$1");
export const percent = (part) => `${Math.round(100 * part)} %`;
