// The specs of a new service and a new container, from the values of a form. No elements here.

/** A command's words, as a shell splits them. */
export function words(text) {
  return [...text.matchAll(/(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|[^\s"'\\])+/g)].map(([word]) =>
    word.replace(
      /"((?:\\.|[^"\\])*)"|'([^']*)'|\\(.)/g,
      (_, double, single, other) => double?.replace(/\\(.)/g, "$1") ?? single ?? other,
    ),
  );
}

/** `8080:80, 53:53/udp` as lists: published port, port of the container, protocol. Throws for anything else. */
export function ports(text) {
  return text
    .split(/[\s,]+/)
    .filter(Boolean)
    .map((each) => {
      const found = /^(?:(\d{1,5}):)?(\d{1,5})(?:\/(tcp|udp|sctp))?$/.exec(each);
      if (!found) throw new Error(`Invalid port ${each}. Example: 8080:80 publishes port 80 of the container as 8080`);
      return [Number(found[1] ?? 0), Number(found[2]), found[3] ?? "tcp"];
    });
}

/** Lines like `data:/var/lib/data` or `/srv:/srv:ro`. */
export function mounts(text) {
  return lines(text).map((each) => {
    const [source, target, mode] = each.split(":");
    if (!target?.startsWith("/"))
      throw new Error(`Invalid mount ${each}. Example: data:/var/lib/data mounts the volume data`);
    return {
      Type: source.startsWith("/") ? "bind" : "volume",
      Source: source,
      Target: target,
      ReadOnly: mode === "ro",
    };
  });
}

const lines = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** What the API wants for a service, from the form's values. */
export function serviceOf({ name, image, command, published, environment, volumes, network, replicas }) {
  return {
    Name: name,
    TaskTemplate: {
      ContainerSpec: { Image: image, Args: words(command), Env: lines(environment), Mounts: mounts(volumes) },
      Networks: network ? [{ Target: network }] : [],
    },
    Mode: { Replicated: { Replicas: Number(replicas) } },
    EndpointSpec: {
      Ports: ports(published).map(([from, to, protocol]) => ({
        PublishedPort: from,
        TargetPort: to,
        Protocol: protocol,
        PublishMode: "ingress",
      })),
    },
  };
}

export function containerOf({ image, command, published, environment, volumes, network }) {
  const open = ports(published);
  return {
    Image: image,
    Cmd: command.trim() ? words(command) : null,
    Env: lines(environment),
    ExposedPorts: Object.fromEntries(open.map(([, to, protocol]) => [`${to}/${protocol}`, {}])),
    HostConfig: {
      Mounts: mounts(volumes),
      NetworkMode: network || "default",
      RestartPolicy: { Name: "unless-stopped" },
      PortBindings: Object.fromEntries(
        open.map(([from, to, protocol]) => [`${to}/${protocol}`, [{ HostPort: from ? String(from) : "" }]]),
      ),
    },
  };
}
