// Charts of what a service or a node has used, from the nodes' records.

import { get } from "./api.js";
import { el, fill, svg } from "./dom.js";
import { bytes, dateTime, seconds } from "./format.js";
import { polled } from "./polling.js";
import { missingLines } from "./timeline.js";

const REFRESH_MS = 15000;
const STACK_REFRESH_MS = 60000; // a request for each service, and each asks all nodes
const REQUESTS_AT_ONCE = 3; // a browser has six connections to a server
const RANGES = { "1 hour": 3600, "24 hours": 86400, "7 days": 604800 };
const [WIDTH, HEIGHT] = [600, 60];

const rounded = (value) => String(+value.toPrecision(value < 100 ? 2 : 3));
const perSecond = (value) => `${rounded(value)}/s`;
export const cpus = (value) => `${value > 0 && value < 0.01 ? "<0.01" : rounded(value)} CPUs`;
const SERIES = ["CPUs", "MemoryBytes", "RequestsPerSecond", "ErrorsPerSecond"];

/** The path of a line of steps. It has a gap where nothing was measured. */
export function outline(values, top) {
  const step = WIDTH / values.length;
  return values
    .map((value, at) => {
      if (value === null) return "";
      const y = (HEIGHT - 1 - (value / top) * (HEIGHT - 4)).toFixed(1);
      return `${(values[at - 1] ?? null) === null ? `M${(at * step).toFixed(1)} ${y}` : `V${y}`}H${((at + 1) * step).toFixed(1)}`;
    })
    .join("");
}

/** `least`: the top of the chart, unless a value is higher. */
function chart(name, values, words, least, { Start, StepSeconds }, tone = "") {
  const known = values.filter((value) => value !== null);
  const [peak, last] = [Math.max(...known, 0), values.at(-1) ?? null];
  const now = last === null ? "no data" : words(last);
  const box = svg("svg", {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    class: `chart ${tone}`,
    role: "img",
    preserveAspectRatio: "none",
    "aria-label": `${name}: ${now}, at most ${words(peak)}`,
  });
  box.append(svg("path", { d: outline(values, Math.max(peak, least)) }));
  values.forEach((value, at) => {
    if (value === null) return;
    const [strip, title] = [
      svg("rect", { x: (at * WIDTH) / values.length, width: WIDTH / values.length, height: HEIGHT }),
      svg("title"),
    ];
    title.textContent = `${dateTime(seconds(Start) + at * StepSeconds)}: ${words(value)}`;
    strip.append(title);
    box.append(strip);
  });
  return el(
    "figure",
    null,
    el("figcaption", null, el("span", null, name, " ", el("b", null, now)), el("small", null, `peak ${words(peak)}`)),
    box,
    el("div.axis", null, el("small", null, dateTime(seconds(Start)).slice(0, -3)), el("small", null, "now")),
  );
}

/** A chart for a table's cell, with the last value. */
export function sparkline(name, values, words, least) {
  const known = values.filter((value) => value !== null);
  if (!known.length) return "";
  const box = svg("svg", {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    class: "chart",
    role: "img",
    preserveAspectRatio: "none",
    "aria-label": `${name} in the last hour: at most ${words(Math.max(...known))}`,
  });
  box.append(svg("path", { d: outline(values, Math.max(...known, least)) }));
  return el("span.spark", null, box, values.at(-1) === null ? "–" : words(values.at(-1)));
}

/** The total of several responses, in the steps of the first: a step may end between two requests. */
export function summed(responses) {
  const [first] = responses;
  const missing = new Map(responses.flatMap((each) => each.Missing).map((each) => [each.Node, each]));
  const steps = Math.min(...responses.map((each) => each.CPUs.length)); // the last step may still lack the samples of some services
  const total = (series) =>
    first[series].slice(0, steps).map((_, at) => {
      const values = responses.map(
        (each) =>
          each[series][at - Math.round((seconds(each.Start) - seconds(first.Start)) / first.StepSeconds)] ?? null,
      );
      return values.some((value) => value !== null) ? values.reduce((sum, value) => sum + value, 0) : null;
    });
  return {
    ...first,
    Missing: [...missing.values()],
    ...Object.fromEntries(SERIES.map((series) => [series, total(series)])),
  };
}

/** `query`: the service or node, or a function that returns the IDs of services to add up. `capacity()`: a node's CPUs and memory.
 * `loaded` gets each result for the last hour, and its parts by service. */
export function rates(query, { capacity = () => null, loaded = () => {} } = {}) {
  const charts = el("div", null, el("p.quiet", null, "Loading…"));
  let range = RANGES["1 hour"];
  const buttons = Object.entries(RANGES).map(([words, span]) =>
    el(
      "button",
      {
        type: "button",
        "aria-pressed": String(span === range),
        click: ({ target }) => {
          range = span;
          for (const each of buttons) each.setAttribute("aria-pressed", each === target);
          poll.now();
        },
      },
      words,
    ),
  );
  const isStack = typeof query === "function";
  const poll = polled(charts, isStack ? STACK_REFRESH_MS : REFRESH_MS, async (signal) => {
    const hour = range === RANGES["1 hour"];
    await load(hour ? {} : { since: Math.floor(Date.now() / 1000) - range + 120 }, signal, (...result) => {
      draw(result[0]);
      if (hour) loaded(...result);
    });
    if (isStack && !hour) await load({}, signal, loaded); // the table of services always has the last hour
  });
  let isDrawn = false;

  /** The first time, `show` also gets the result so far after each batch. Later, a partial sum would make the charts jump. */
  async function load(span, signal, show) {
    const parts = new Map();
    const waiting = isStack ? query().map((service) => ({ service })) : [query];
    do {
      await Promise.all(
        waiting.splice(0, REQUESTS_AT_ONCE).map(async (each) => {
          try {
            parts.set(each.service, await get("swarm/rates", { ...each, ...span }, signal));
          } catch (error) {
            if (!isStack || error.status !== 404) throw error; // a service may have been removed meanwhile
          }
        }),
      );
      if (!waiting.length || !isDrawn)
        show(parts.size ? summed([...parts.values()]) : { CPUs: [], Missing: [] }, parts);
    } while (waiting.length);
    isDrawn = true;
  }

  function draw(found) {
    const host = capacity();
    const cpu = host?.cpus ? (value) => `${Math.round((100 * value) / host.cpus)} %` : cpus;
    fill(
      charts,
      found.CPUs.some((value) => value !== null)
        ? el(
            "div.charts",
            null,
            chart("CPU", found.CPUs, cpu, host?.cpus || 0.01, found),
            chart("Memory", found.MemoryBytes, bytes, host?.memory || 1, found),
            found.RequestsPerSecond.some(Boolean) && [
              chart("Requests", found.RequestsPerSecond, perSecond, 0.01, found),
              chart(
                "Errors (5xx)",
                found.ErrorsPerSecond,
                perSecond,
                Math.max(...found.RequestsPerSecond),
                found,
                "bad",
              ),
            ],
          )
        : el("p.quiet", null, "Nothing was measured in this time."),
      missingLines("The figures", found.Missing),
    );
  }

  return {
    close: poll.close,
    element: el("section", { "aria-label": "Usage" }, el("div.row", null, el("h2", null, "Usage"), buttons), charts),
  };
}

/** The share of the requests of the last `span` seconds that failed. */
export function errorShare({ StepSeconds, RequestsPerSecond, ErrorsPerSecond }, span) {
  const sum = (values) =>
    values.slice(-Math.ceil(span / StepSeconds)).reduce((total, value) => total + (value ?? 0), 0);
  return sum(RequestsPerSecond) ? sum(ErrorsPerSecond) / sum(RequestsPerSecond) : 0;
}
