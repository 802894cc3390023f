// What goes on in a container: its use, its processes, and a terminal.

import { get, objects } from "./api.js";
import { chart, POINTS } from "./chart.js";
import { el, facts, fill, section, table } from "./dom.js";
import { bytes } from "./format.js";
import { whileVisible } from "./streams.js";
import { terminal } from "./terminal.js";

const LOOK_MS = 5000;

/** `place`: what begins the addresses of its API; `shell`: where a terminal is opened. */
export function inside(place, shell, { readOnly, reader }) {
  const [use, processes, screen] = [el("div"), el("div"), el("div")];
  const stop = new AbortController();
  let [term, timer] = [null, null];
  const open = el(
    "button",
    {
      type: "button",
      click: () => {
        term?.close();
        term = terminal(shell);
        screen.replaceChildren(term.element);
        term.focus();
      },
    },
    "Open a terminal",
  );

  async function look() {
    try {
      const top = await get(`${place}/top`, { ps_args: "-eo pid,user,pcpu,pmem,etime,args" }, stop.signal);
      fill(processes, table("Processes", top.Titles, top.Processes));
    } catch (error) {
      if (error.name === "AbortError") return;
      fill(processes, el("p.quiet", null, error.message));
    }
    timer = setTimeout(look, LOOK_MS);
  }

  async function measure() {
    const [cpu, memory] = [[], []];
    try {
      await whileVisible(async (signal) => {
        for await (const readings of objects(`/api/${place}/stats`, { stream: 1 }, signal)) {
          for (const now of readings) draw(now, cpu, memory);
        }
      }, stop.signal);
    } catch (error) {
      if (error.name !== "AbortError") use.replaceChildren(el("p.quiet", null, error.message));
    }
  }

  function draw(now, cpu, memory) {
    const spent = now.cpu_stats.cpu_usage.total_usage - now.precpu_stats.cpu_usage.total_usage;
    const passed = (Date.parse(now.read) - Date.parse(now.preread)) * 1e6;
    if (passed > 0 && passed < 1e11) cpu.push((100 * spent) / passed);
    memory.push(now.memory_stats.usage ?? 0);
    for (const values of [cpu, memory]) values.splice(0, values.length - POINTS);
    const net = Object.values(now.networks ?? {}).reduce(
      (sum, each) => [sum[0] + each.rx_bytes, sum[1] + each.tx_bytes],
      [0, 0],
    );
    use.replaceChildren(
      chart("CPU", cpu, `${(cpu.at(-1) ?? 0).toFixed(1)} %`, 100),
      chart("Memory", memory, bytes(memory.at(-1)), 0),
      facts([
        ["Processes", String(now.pids_stats?.current ?? 0)],
        ["Network", `${bytes(net[0])} in, ${bytes(net[1])} out`],
      ]),
    );
  }

  measure();
  if (!reader) look(); // command lines may hold passwords
  return {
    element: el(
      "div.inside",
      null,
      !readOnly && open,
      screen,
      section("Usage", use),
      !reader && section("Processes", processes),
    ),
    close: () => {
      clearTimeout(timer);
      stop.abort();
      term?.close();
    },
  };
}
