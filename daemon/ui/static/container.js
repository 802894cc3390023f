// One container of this host.

import { change, get } from "./api.js";
import { confirmed } from "./dialogs.js";
import { el, facts, fill, section } from "./dom.js";
import { image } from "./format.js";
import { doing } from "./forms.js";
import { inside } from "./inside.js";
import { containerLog } from "./logsources.js";
import { logViewer } from "./logviewer.js";
import { spot } from "./polling.js";

export function container(context, id) {
  const [head, actions, room, about] = [el("div"), el("div.actions"), el("div"), el("div")];
  const log = logViewer(id.slice(0, 12));
  let [within, state, closed] = [null, "", false];

  async function load() {
    const found = await get(`containers/${id}/json`);
    const { State: now, Config: config } = found;
    const health = now.Health ? `, ${now.Health.Status}` : "";
    fill(
      head,
      el("p.path", null, el("a", { href: "#/host" }, "This host"), " / Container"),
      el("h1", null, found.Name.slice(1)),
      el(
        `p.verdict${now.Running && !now.Paused ? ".good" : now.ExitCode ? ".bad" : ".busy"}`,
        { role: "status" },
        el("b", null, now.Status),
        health,
        !now.Running && ` with exit code ${now.ExitCode}${now.Error ? `: ${now.Error}` : ""}`,
      ),
    );
    fill(
      about,
      facts([
        ["Image", image(config.Image)],
        ["Command", [found.Path, ...found.Args].join(" ")],
        [
          "Ports",
          Object.entries(found.NetworkSettings.Ports ?? {})
            .map(([port, hosts]) => `${hosts?.map((host) => host.HostPort).join(", ") ?? "not published"} → ${port}`)
            .join("; "),
        ],
        [
          "Networks",
          Object.entries(found.NetworkSettings.Networks)
            .map(([name, place]) => `${name} ${place.IPAddress}`)
            .join(", "),
        ],
        ["Mounts", found.Mounts.map((mount) => `${mount.Name || mount.Source} → ${mount.Destination}`).join(", ")],
        [
          "Labels",
          Object.entries(config.Labels ?? {})
            .map(([name, value]) => `${name}=${value}`)
            .join(", "),
        ],
        ["Restart", found.HostConfig.RestartPolicy.Name],
      ]),
    );
    const started = `${now.Status} ${now.StartedAt}`;
    if (started === state || closed) return;
    state = started; // it runs, or has ended, since we looked last: what is open belongs to the time before
    if (!context.readOnly)
      actions.replaceChildren(...(now.Running ? ["restart", "stop"] : ["start"]).map((word) => verb(word, found)));
    within?.close();
    within = now.Running ? inside(`containers/${id}`, `containers/${id}`, context) : null;
    log.show(containerLog(found));
    room.replaceChildren(within?.element ?? "");
  }

  function verb(word, found) {
    const [label, asks] = [word[0].toUpperCase() + word.slice(1), word !== "start"];
    const name = found.Name.slice(1);
    const button = el(
      "button",
      {
        type: "button",
        click: () =>
          doing(button, () =>
            confirmed(name, {
              async read() {
                const now = await get(`containers/${id}/json`);
                return { shown: now.Id, now };
              },
              ask: ({ now }, sure) => !asks || sure(`${label} ${name}`, describeStop(now), label),
              async act({ now }) {
                await change(`containers/${now.Id}/${word}`);
                await load();
              },
            }),
          ),
      },
      asks ? `${label}…` : label,
    );
    return button;
  }

  const timer = setInterval(() => spot(head, load), 5000);
  spot(head, load);
  return {
    element: el("div.detail", null, head, actions, room, section("Log", log.element), section("About", about)),
    title: "Container",
    update: () => {},
    close: () => {
      clearInterval(timer);
      within?.close();
      log.close();
      closed = true;
    },
  };
}

function describeStop({ Config, HostConfig, NetworkSettings }) {
  const service = Config.Labels?.["com.docker.swarm.service.name"];
  const ports = new Set(
    Object.values(NetworkSettings.Ports ?? {})
      .flatMap((hosts) => hosts ?? [])
      .map((host) => host.HostPort),
  );
  return [
    "Its processes are stopped.",
    ports.size > 0 && `These ports stop responding: ${[...ports].join(", ")}.`,
    service && `It is a task of the service ${service}, whose restart policy decides whether another task replaces it.`,
    HostConfig.AutoRemove && "It was created with --rm, so a stop deletes its files and its anonymous volumes.",
  ]
    .filter(Boolean)
    .map((text) => el("p", null, text));
}
