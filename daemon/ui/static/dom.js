// Elements from values. What users wrote only ever becomes text.

/** `el("a.name", {href}, "text", other)`: properties that are functions listen, `null` ones are left out. */
export function el(kind, properties, ...children) {
  const [tag, ...classes] = kind.split(".");
  const made = document.createElement(tag || "div");
  if (classes.length) made.className = classes.join(" ");
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value == null || value === false) continue;
    if (typeof value === "function") made.addEventListener(name, value);
    else made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return made;
}

const SVG = "http://www.w3.org/2000/svg";

export function svg(tag, attributes = {}) {
  const made = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

/** Show other children in an element. Those that are there become what the new ones are: a click that has begun, the focus
 * and a selection survive. So these children can have no listeners of their own. */
export function fill(element, ...children) {
  become(element, el("div", null, ...children));
}

function become(old, next) {
  const keyed = new Map([...old.children].filter((child) => child.dataset.key).map((child) => [child.dataset.key, child]));
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const same = child.dataset?.key ? keyed.get(child.dataset.key) : at?.dataset?.key ? null : at;
    if (same?.nodeName !== child.nodeName) {
      old.insertBefore(child, at);
      continue;
    }
    if (same === at) at = at.nextSibling;
    else old.insertBefore(same, at);
    if (child.nodeType !== Node.ELEMENT_NODE) {
      if (same.data !== child.data) same.data = child.data;
      continue;
    }
    dress(same, child);
    become(same, child);
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

function dress(old, next) {
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) === value) continue;
    if (name === "style") old.style.cssText = value; // as an attribute, the page's policy forbids it
    else old.setAttribute(name, value);
  }
}

/** For those who listen instead of looking. */
export function say(text) {
  document.getElementById("said").textContent = text;
}

export function table(caption, heads, rows, { empty = "None." } = {}) {
  if (!rows.length) return el("p.quiet", null, empty);
  return el("div.scroll", { tabindex: 0, role: "region", "aria-label": caption },
    el(heads.length > 3 ? "table.wide" : "table", null,
      el("caption.hidden", null, caption),
      el("thead", null, el("tr", null, heads.map((head) => el("th", { scope: "col" }, head)))),
      el("tbody", null, rows.map((cells) => el("tr", { "data-key": cells[0].getAttribute?.("href") }, cells.map((cell, at) =>
        cell instanceof HTMLTableCellElement ? cell : el("td", { "data-label": heads[at] }, cell === "" ? null : cell)))))));
}

/** How much of something there is; `part` of 1. */
export function meter(part, kind = "") {
  const track = el(`span.track${kind && `.${kind}`}`, null, el("span"));
  track.firstChild.style.width = `${100 * Math.min(1, part)}%`;
  return track;
}

export function section(title, ...children) {
  return el("section", { "aria-label": title }, el("h2", null, title), ...children);
}

/** A list of names with what they are. */
export function facts(pairs) {
  return el("dl.facts", null, pairs.filter(([, value]) => value != null && value !== "").map(([name, value]) =>
    el("div", null, el("dt", null, name), el("dd", null, value))));
}

export function bytes(count) {
  if (!count) return "0 B";
  const power = Math.max(0, Math.min(Math.floor(Math.log(count) / Math.log(1000)), 4));
  const value = count / 1000 ** power;
  return `${value < 10 && power ? value.toFixed(1) : Math.round(value)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** A span of nanoseconds, as people type it: 1m30s. */
export function duration(span) {
  const whole = Math.floor(span / 1e9);
  const parts = [[Math.floor(whole / 3600), "h"], [Math.floor(whole / 60) % 60, "m"], [(whole % 60) + (span % 1e9) / 1e9, "s"]];
  return parts.filter(([count]) => count).map(([count, unit]) => `${+count.toFixed(3)}${unit}`).join("") || "0s";
}

/** As `ago`, in a sentence. */
export const before = (seconds) => (ago(seconds) === "now" ? "just now" : `${ago(seconds)} ago`);

export function ago(seconds, now = Date.now() / 1000) {
  const passed = Math.max(0, Math.round(now - seconds));
  for (const [size, name] of [[31557600, "y"], [86400, "d"], [3600, "h"], [60, "min"]]) {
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
