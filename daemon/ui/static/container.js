// One container of this host.

import { change, get } from "./api.js";
import { el, facts, fill, image, section } from "./dom.js";
import { doing, spot } from "./forms.js";
import { inside } from "./inside.js";
import { logs } from "./logs.js";

export function container(context, id) {
  const [head, actions, room, about] = [el("div"), el("div.actions"), el("div"), el("div")];
  let [output, within, state] = [null, null, ""];

  async function load() {
    const found = await get(`containers/${id}/json`);
    const { State: now, Config: config } = found;
    const health = now.Health ? `, ${now.Health.Status}` : "";
    fill(head, el("p.path", null, el("a", { href: "#/host" }, "This host"), " / Container"), el("h1", null, found.Name.slice(1)),
      el(`p.verdict${now.Running && !now.Paused ? ".good" : now.ExitCode ? ".bad" : ".busy"}`, { role: "status" },
        el("b", null, now.Status), health,
        !now.Running && ` with exit code ${now.ExitCode}${now.Error ? `: ${now.Error}` : ""}`));
    fill(about, facts([
      ["Image", image(config.Image)], ["Command", [found.Path, ...found.Args].join(" ")],
      ["Ports", Object.entries(found.NetworkSettings.Ports ?? {}).map(([port, hosts]) =>
        `${hosts?.map((host) => host.HostPort).join(", ") ?? "not published"} → ${port}`).join("; ")],
      ["Networks", Object.entries(found.NetworkSettings.Networks).map(([name, place]) => `${name} ${place.IPAddress}`).join(", ")],
      ["Mounts", found.Mounts.map((mount) => `${mount.Name || mount.Source} → ${mount.Destination}`).join(", ")],
      ["Labels", Object.entries(config.Labels ?? {}).map(([name, value]) => `${name}=${value}`).join(", ")],
      ["Restart", found.HostConfig.RestartPolicy.Name],
    ]));
    const started = `${now.Status} ${now.StartedAt}`;
    if (started === state) return;
    state = started; // it runs, or has ended, since we looked last: what is open belongs to the time before
    if (!context.readOnly) actions.replaceChildren(...(now.Running ? ["restart", "stop"] : ["start"]).map(verb));
    within?.close();
    output?.close();
    within = now.Running ? inside(`containers/${id}`, `containers/${id}`, context) : null;
    output = logs(`containers/${id}/logs`, { framed: !config.Tty });
    room.replaceChildren(within?.element ?? "", section("Log", output.element));
  }

  function verb(word) {
    const button = el("button", { type: "button", click: () => doing(button, async () => {
      await change(`containers/${id}/${word}`);
      await load();
    }) }, word[0].toUpperCase() + word.slice(1));
    return button;
  }

  const timer = setInterval(() => spot(head, load), 5000);
  spot(head, load);
  return { element: el("div.detail", null, head, actions, room, section("About", about)), title: "Container", update: () => {}, close: () => {
    clearInterval(timer);
    within?.close();
    output?.close();
  } };
}
