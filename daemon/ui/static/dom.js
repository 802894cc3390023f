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
  const keyed = new Map(
    [...old.children].filter((child) => child.dataset.key).map((child) => [child.dataset.key, child]),
  );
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
    if (name === "style")
      old.style.cssText = value; // as an attribute, the page's policy forbids it
    else old.setAttribute(name, value);
  }
}

/** For those who listen instead of looking. */
export function say(text) {
  document.getElementById("said").textContent = text;
}

export function table(caption, heads, rows, { empty = "None." } = {}) {
  if (!rows.length) return el("p.quiet", null, empty);
  return el(
    "div.scroll",
    { tabindex: 0, role: "region", "aria-label": caption },
    el(
      heads.length > 3 ? "table.wide" : "table",
      null,
      el("caption.hidden", null, caption),
      el(
        "thead",
        null,
        el(
          "tr",
          null,
          heads.map((head) => el("th", { scope: "col" }, head)),
        ),
      ),
      el(
        "tbody",
        null,
        rows.map((cells) =>
          el(
            "tr",
            { "data-key": cells[0].getAttribute?.("href") },
            cells.map((cell, at) =>
              cell instanceof HTMLTableCellElement
                ? cell
                : el("td", { "data-label": heads[at] }, cell === "" ? null : cell),
            ),
          ),
        ),
      ),
    ),
  );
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
  return el(
    "dl.facts",
    null,
    pairs
      .filter(([, value]) => value != null && value !== "")
      .map(([name, value]) => el("div", null, el("dt", null, name), el("dd", null, value))),
  );
}
