// A line of what was, with what is now.

import { el, svg } from "./dom.js";

export const POINTS = 60;

/** `least`: what the top of the chart stands for, if nothing was more. */
export function chart(name, values, now, least) {
  const most = Math.max(least, ...values, 1) * 1.1;
  const line = values.map(
    (value, at) => `${((at + POINTS - values.length) * 200) / (POINTS - 1)},${40 - (value / most) * 38}`,
  );
  const box = svg("svg", {
    viewBox: "0 0 200 40",
    class: "chart",
    role: "img",
    "aria-label": `${name}: ${now}`,
    preserveAspectRatio: "none",
  });
  box.append(svg("polyline", { points: line.join(" ") }));
  return el("figure", null, el("figcaption", null, name, " ", el("b", null, now)), box);
}
