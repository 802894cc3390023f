"""The daemon's own settings, and settings of dockerd without effect or refused here.

A configuration of dockerd gets a clear answer for each of its keys: served, without effect, or refused.
"""

from typing import Any

import msgspec

from api.errors import InvalidArgument

LOG_LEVELS = ("debug", "info", "warn", "error", "fatal")


class Option(msgspec.Struct, frozen=True):
    """A setting: its flags, its key in daemon.json, and its kind."""

    key: str
    flags: tuple[str, ...]
    help: str
    kind: str = "text"
    """`text`, `number`, `switch`, `list` or `map` (a repeated `key=value`)."""


OPTIONS: tuple[Option, ...] = (
    Option("hosts", ("-H", "--host"), "socket to listen on: unix:///path or tcp://address:port (repeatable)", "list"),
    Option("data-root", ("--data-root", "-g", "--graph"), "directory for images, containers, volumes and swarm state"),
    Option("exec-root", ("--exec-root",), "directory for sockets and the state of running containers"),
    Option("tls", ("--tls",), "use TLS on TCP sockets", "switch"),
    Option("tlsverify", ("--tlsverify",), "use TLS, and require a client certificate signed by --tlscacert", "switch"),
    Option("tlscacert", ("--tlscacert",), "CA certificate for client certificates (default ~/.docker/ca.pem)"),
    Option("tlscert", ("--tlscert",), "TLS certificate of the API (default ~/.docker/cert.pem)"),
    Option("tlskey", ("--tlskey",), "TLS private key of the API (default ~/.docker/key.pem)"),
    Option("pidfile", ("-p", "--pidfile"), "file for the daemon's PID"),
    Option("group", ("-G", "--group"), "group that may use the unix sockets"),
    Option("reader-group", ("--reader-group",), "group that may use the read-only sockets in EXEC-ROOT/reader"),
    Option("log-level", ("-l", "--log-level"), f"one of {', '.join(LOG_LEVELS)}"),
    Option("log-format", ("--log-format",), "format of the daemon's log: text or json"),
    Option("debug", ("-D", "--debug"), "set the log level to debug", "switch"),
    Option("labels", ("--label",), "engine label as key=value (repeatable)", "list"),
    Option(
        "node-generic-resources",
        ("--node-generic-resource",),
        "resource that tasks can reserve, as kind=count or kind=name, such as gpu=UUID1 (repeatable)",
        "list",
    ),
    Option(
        "allow-service-options",
        ("--allow-service-options",),
        "run tasks that request devices or privileges with shoal.run.* labels",
        "switch",
    ),
    Option(
        "replace-docker",
        ("--replace-docker",),
        "read /etc/docker/daemon.json, and use dockerd's names for links, cgroups and paths",
        "switch",
    ),
    Option(
        "bridge",
        ("-b", "--bridge"),
        "name of the default bridge, or none (default: the first free one of shoal0, shoal1 ...)",
    ),
    Option(
        "remove-bridge", ("--remove-bridge",), "remove the default bridge at exit if no container uses it", "switch"
    ),
    Option("bip", ("--bip",), "IPv4 address of the default bridge, such as 172.17.0.1/16"),
    Option("fixed-cidr", ("--fixed-cidr",), "IPv4 range for containers on the default bridge"),
    Option("bip6", ("--bip6",), "IPv6 address of the default bridge, such as fd00:17::1/64"),
    Option("ipv6", ("--ipv6",), "enable IPv6 on the default bridge, with --bip6 or --fixed-cidr-v6", "switch"),
    Option(
        "fixed-cidr-v6", ("--fixed-cidr-v6",), "IPv6 range for containers on the default bridge, such as fd00:17::/64"
    ),
    Option("default-gateway", ("--default-gateway",), "IPv4 default gateway of containers on the default bridge"),
    Option("default-gateway-v6", ("--default-gateway-v6",), "IPv6 default gateway of containers on the default bridge"),
    Option("icc", ("--icc",), "allow traffic between containers on the default bridge (default true)", "switch"),
    Option("ip-masq", ("--ip-masq",), "masquerade outgoing traffic of the default bridge (default true)", "switch"),
    Option(
        "ip-forward-no-drop",
        ("--ip-forward-no-drop",),
        "do not drop other hosts' forwarded packets when shoald enables IP forwarding",
        "switch",
    ),
    Option(
        "ports-bypass-firewall",
        ("--ports-bypass-firewall",),
        "open published ports to other machines whatever the host's firewall allows, as dockerd does",
        "switch",
    ),
    Option("ip", ("--ip",), "default host address for published ports (default 0.0.0.0)"),
    Option(
        "userland-proxy",
        ("--userland-proxy",),
        "publish ports on IPv6 addresses also for containers without IPv6 (default true)",
        "switch",
    ),
    Option(
        "host-gateway-ip",
        ("--host-gateway-ip",),
        "address for host-gateway in --add-host; one IPv4 and one IPv6 address with a comma",
    ),
    Option("mtu", ("--mtu",), "MTU of container networks", "number"),
    Option("dns", ("--dns",), "DNS server for containers (repeatable)", "list"),
    Option("dns-opts", ("--dns-opt",), "DNS option for containers (repeatable)", "list"),
    Option("dns-search", ("--dns-search",), "DNS search domain for containers (repeatable)", "list"),
    Option(
        "default-address-pools",
        ("--default-address-pool",),
        "pool for the subnets of new networks, such as base=10.10.0.0/16,size=24 (repeatable)",
        "list",
    ),
    Option(
        "default-network-opts",
        ("--default-network-opt",),
        "default option of new local networks, as driver=option=value (repeatable)",
        "map",
    ),
    Option("registry-mirrors", ("--registry-mirror",), "URL of a mirror of docker.io (repeatable)", "list"),
    Option(
        "insecure-registries",
        ("--insecure-registry",),
        "registry that may use HTTP or an unverified certificate (repeatable)",
        "list",
    ),
    Option(
        "max-concurrent-downloads",
        ("--max-concurrent-downloads",),
        "maximum number of concurrent layer downloads",
        "number",
    ),
    Option(
        "max-concurrent-uploads", ("--max-concurrent-uploads",), "maximum number of concurrent layer uploads", "number"
    ),
    Option(
        "max-download-attempts",
        ("--max-download-attempts",),
        "maximum number of attempts to download a layer",
        "number",
    ),
    Option(
        "pull-from-peers",
        ("--pull-from-peers",),
        "let tasks get a registry's images from other nodes of the swarm (default true)",
        "switch",
    ),
    Option(
        "host-reserve",
        ("--host-reserve",),
        "memory that containers leave to the host; 0 turns the reserve off (default: usually 400MB)",
    ),
    Option("image-gc", ("--image-gc",), "remove unused images of tasks and deployments (default true)", "switch"),
    Option("image-gc-max-age", ("--image-gc-max-age",), "how long such an image stays unused (default 168h)"),
    Option(
        "image-gc-threshold",
        ("--image-gc-threshold",),
        "disk usage in percent at which such images are removed earlier (default 85)",
        "number",
    ),
    Option("task-log-max-age", ("--task-log-max-age",), "how long the logs of removed tasks are kept (default 168h)"),
    Option("task-log-max-size", ("--task-log-max-size",), "disk space for these logs; 0 keeps none (default 1GB)"),
    Option("http-proxy", ("--http-proxy",), "proxy for HTTP requests to registries"),
    Option("https-proxy", ("--https-proxy",), "proxy for HTTPS requests to registries"),
    Option("no-proxy", ("--no-proxy",), "comma-separated hosts that are reached without a proxy"),
    Option(
        "shutdown-timeout",
        ("--shutdown-timeout",),
        "default stop timeout of containers at host shutdown, in seconds; -1: no limit (default 15)",
        "number",
    ),
    Option(
        "default-stop-timeout",
        ("--default-stop-timeout",),
        "stop timeout of new containers that have none, in seconds (default 10)",
        "number",
    ),
    Option("log-driver", ("--log-driver",), "default log driver of containers"),
    Option("log-opts", ("--log-opt",), "default log driver option, as key=value (repeatable)", "map"),
    Option("runtime", ("--runtime",), "OCI runtime: a name on the PATH or a path (crun by default)"),
    Option("default-runtime", ("--default-runtime",), "default OCI runtime, by its name in --add-runtime"),
    Option("runtimes", ("--add-runtime",), "additional OCI runtime, as name=path (repeatable)", "map"),
    Option("cgroup-parent", ("--cgroup-parent",), "cgroup or systemd slice that holds the containers' cgroups"),
    Option("exec-opts", ("--exec-opt",), "native.cgroupdriver=systemd gives each container a scope unit", "list"),
    Option(
        "default-ulimits", ("--default-ulimit",), "default ulimit of containers, as name=soft:hard (repeatable)", "map"
    ),
    Option("default-shm-size", ("--default-shm-size",), "default size of /dev/shm in containers, such as 64M"),
    Option("default-ipc-mode", ("--default-ipc-mode",), "default IPC mode of containers: shareable or private"),
    Option(
        "default-cgroupns-mode", ("--default-cgroupns-mode",), "default cgroup namespace of containers: host or private"
    ),
    Option("cdi-spec-dirs", ("--cdi-spec-dir",), "directory with CDI device specifications (repeatable)", "list"),
    Option(
        "userns-remap",
        ("--userns-remap",),
        "run containers in a user namespace with this user's subordinate IDs; or default",
    ),
    Option("init", ("--init",), "run an init process in each container", "switch"),
    Option("no-new-privileges", ("--no-new-privileges",), "set no-new-privileges for all containers", "switch"),
    Option("seccomp-profile", ("--seccomp-profile",), "default seccomp profile: a JSON file, or unconfined"),
    Option(
        "authorization-plugins",
        ("--authorization-plugin",),
        "plugin that authorizes each API request (repeatable)",
        "list",
    ),
    Option("metrics-addr", ("--metrics-addr",), "address:port for Prometheus metrics at /metrics"),
    Option(
        "metrics-containers",
        ("--metrics-containers",),
        "include the resource usage of each container in the metrics",
        "switch",
    ),
    Option("ui", ("--ui",), "address:port for the web UI; get a login link with shoal open --key"),
    Option("ui-read-only", ("--ui-read-only",), "make the web UI read-only", "switch"),
    Option("api-cors-header", ("--api-cors-header",), "origin from which browsers may call the API"),
    Option(
        "swarm-peer-port",
        ("--swarm-peer-port",),
        "TCP port for direct copies between nodes, the same on all (default 7946; 0: do not listen)",
        "number",
    ),
    Option(
        "swarm-wide-api",
        ("--swarm-wide-api",),
        "on a manager, list and reach the containers of all nodes on every socket, as on swarm.sock",
        "switch",
    ),
    Option("swarm-root-ca", ("--swarm-root-ca",), "PEM file with the root CA certificate and key for a new swarm"),
    Option(
        "swarm-default-advertise-addr",
        ("--swarm-default-advertise-addr",),
        "default address or interface that is advertised to other nodes",
    ),
)


class Foreign(msgspec.Struct, frozen=True):
    """A setting of dockerd alone."""

    key: str
    why: str
    """The reason for the user: why the setting has no effect, or is refused."""
    kind: str = "text"
    flag: str = ""
    """If different from `--key`."""
    harmless: tuple[Any, ...] | None = None
    """Values that ask for nothing that Shoal does not support; None: all values."""

    @property
    def flags(self) -> tuple[str, ...]:
        short = ("-s",) if self.key == "storage-driver" else ()
        return (*short, f"--{self.flag or self.key}")

    def check(self, value: Any) -> None:
        """Raises InvalidArgument for a value that would otherwise be ignored silently."""
        if self.harmless is not None and value not in self.harmless:
            raise InvalidArgument(f"{self.key}: {value!r} is not supported: {self.why}")


class Builder(Foreign, frozen=True):
    """Settings of BuildKit: its cache, and the rights of builds."""

    def check(self, value: Any) -> None:
        rights = lowercase_keys(lowercase_keys(value).get("entitlements"))
        if rights.get("network-host") is False:
            raise InvalidArgument(
                f"{self.key}: entitlements: network-host: False is unsupported: a build gets the host's network if its "
                "client allows it"
            )


def lowercase_keys(value: Any) -> dict[str, Any]:
    """An object of daemon.json by keys in lower case; dockerd takes both cases."""
    return {str(key).lower(): entry for key, entry in value.items()} if isinstance(value, dict) else {}


class Nri(Foreign, frozen=True):
    """Plugins of the Node Resource Interface may enforce policies, so they must not be skipped silently."""

    def check(self, value: Any) -> None:
        if not isinstance(value, dict) or value.get("enable"):
            raise InvalidArgument(f"{self.key}: cannot be enabled: {self.why}")


_OWN_RUNTIME = "Shoal does not use containerd"
_FIREWALL = "published ports and network isolation need firewall rules"
_REALTIME = "set real-time scheduling for each container"
FOREIGN: tuple[Foreign, ...] = (
    Foreign("storage-driver", "Shoal always uses overlayfs", harmless=("", "overlay2", "overlay")),
    Foreign("storage-opts", "overlayfs is used without options", "list", "storage-opt", harmless=([],)),
    Foreign("live-restore", "containers always outlive the daemon", "switch"),
    Foreign("containerd", _OWN_RUNTIME),
    Foreign("containerd-namespace", _OWN_RUNTIME),
    Foreign("containerd-plugin-namespace", _OWN_RUNTIME, flag="containerd-plugins-namespace"),
    Foreign("cri-containerd", _OWN_RUNTIME, "switch"),
    Foreign("init-path", "--init uses docker-init or tini-static from the PATH"),
    Foreign("userland-proxy-path", "Shoal has a built-in userland proxy"),
    Foreign("iptables", _FIREWALL, "switch", harmless=(True,)),
    Foreign("ip6tables", _FIREWALL, "switch", harmless=(True,)),
    Foreign("allow-direct-routing", "other hosts can reach only published ports", "switch", harmless=(False,)),
    Foreign("ip-forward", "containers need IP forwarding to reach other hosts", "switch", harmless=(True,)),
    Foreign("experimental", "Shoal has no experimental features", "switch"),
    Foreign("features", "Shoal has no feature flags, except that cdi can be turned off", "object", "feature"),
    Builder("builder", "only its gc section has an effect", "object"),
    Foreign("raw-logs", "logs always have full timestamps and no colors", "switch"),
    Foreign("network-control-plane-mtu", "the control plane uses TCP", "number"),
    Foreign("network-diagnostic-port", "use sudo shoal debug network-check", "number"),
    Foreign("swarm-raft-heartbeat-tick", "docker swarm update sets it for the whole swarm", "number"),
    Foreign("swarm-raft-election-tick", "docker swarm update sets it for the whole swarm", "number"),
    Foreign("allow-nondistributable-artifacts", "non-distributable layers are never pushed", "list", harmless=([],)),
    Foreign("cpu-rt-period", _REALTIME, "number", harmless=(0,)),
    Foreign("cpu-rt-runtime", _REALTIME, "number", harmless=(0,)),
    Foreign("min-api-version", "all API versions from 1.24 on are served"),
    Foreign("firewall-backend", "Shoal always uses nftables"),
    Foreign("bridge-accept-fwmark", "other hosts reach only published ports", harmless=("",)),
    Nri("nri-opts", "NRI plugins are not supported", "object"),
    Foreign("rootless", "shoald needs root", "switch", harmless=(False,)),
    Foreign("selinux-enabled", "containers get no SELinux labels", "switch", harmless=(False,)),
)

ALL: tuple[Option | Foreign, ...] = (*OPTIONS, *FOREIGN)
