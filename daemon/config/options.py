"""The daemon's own settings, and settings of dockerd without effect or refused here.

A configuration of dockerd gets a clear answer for each of its keys: served, without effect, or refused.
"""

from __future__ import annotations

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
    Option("hosts", ("-H", "--host"), "listen on unix:///path or tcp://address:port; may be repeated", "list"),
    Option("data-root", ("--data-root", "-g", "--graph"), "where images, containers and swarm state are kept"),
    Option("exec-root", ("--exec-root",), "where sockets and the state of running containers are kept"),
    Option("tls", ("--tls",), "speak TLS on TCP sockets", "switch"),
    Option("tlsverify", ("--tlsverify",), "the same, with clients that have a certificate of --tlscacert", "switch"),
    Option("tlscacert", ("--tlscacert",), "whose certificates clients must have (default ~/.docker/ca.pem)"),
    Option("tlscert", ("--tlscert",), "the API's certificate (default ~/.docker/cert.pem)"),
    Option("tlskey", ("--tlskey",), "its key (default ~/.docker/key.pem)"),
    Option("pidfile", ("-p", "--pidfile"), "file that holds the daemon's process id"),
    Option("group", ("-G", "--group"), "group that may use the unix sockets"),
    Option("log-level", ("-l", "--log-level"), f"one of {', '.join(LOG_LEVELS)}"),
    Option("log-format", ("--log-format",), "of the daemon's log: text or json"),
    Option("debug", ("-D", "--debug"), "log everything", "switch"),
    Option("labels", ("--label",), "key=value label of this engine; may be repeated", "list"),
    Option(
        "node-generic-resources",
        ("--node-generic-resource",),
        "kind=count or kind=name of what tasks can reserve here, as gpu=UUID1; may be repeated",
        "list",
    ),
    Option(
        "allow-service-options",
        ("--allow-service-options",),
        "let services of the swarm have devices, privileges and the like here, by labels shoal.run.*",
        "switch",
    ),
    Option(
        "bridge", ("-b", "--bridge"), "name of the default bridge (the first free one of shoal0, shoal1 ...); or none"
    ),
    Option(
        "remove-bridge", ("--remove-bridge",), "take the default bridge away at the end if nobody is on it", "switch"
    ),
    Option("bip", ("--bip",), "address of the default bridge, as 172.17.0.1/16"),
    Option("fixed-cidr", ("--fixed-cidr",), "part of the default bridge's subnet that containers get addresses from"),
    Option("bip6", ("--bip6",), "its IPv6 address, as fd00:17::1/64"),
    Option("ipv6", ("--ipv6",), "IPv6 on the default bridge, in the subnet of --bip6 or --fixed-cidr-v6", "switch"),
    Option("fixed-cidr-v6", ("--fixed-cidr-v6",), "that subnet, or with --bip6 a part of it, as fd00:17::/64"),
    Option("default-gateway", ("--default-gateway",), "another host of that subnet, by which its containers leave"),
    Option("default-gateway-v6", ("--default-gateway-v6",), "the same for IPv6"),
    Option("icc", ("--icc",), "let containers of the default bridge reach one another (default true)", "switch"),
    Option("ip-masq", ("--ip-masq",), "let them leave with the host's address (default true)", "switch"),
    Option(
        "ip-forward-no-drop",
        ("--ip-forward-no-drop",),
        "let this host be a router for its neighbours where shoald turned IP forwarding on",
        "switch",
    ),
    Option("ip", ("--ip",), "the host's address for published ports that name none (default 0.0.0.0)"),
    Option(
        "userland-proxy",
        ("--userland-proxy",),
        "publish ports on IPv6 addresses also for containers that have none (default true)",
        "switch",
    ),
    Option(
        "host-gateway-ip",
        ("--host-gateway-ip",),
        "what host-gateway stands for in --add-host; with a comma, an address of each kind",
    ),
    Option("mtu", ("--mtu",), "MTU of container networks", "number"),
    Option("dns", ("--dns",), "DNS server for containers; may be repeated", "list"),
    Option("dns-opts", ("--dns-opt",), "DNS option for containers; may be repeated", "list"),
    Option("dns-search", ("--dns-search",), "DNS search domain for containers; may be repeated", "list"),
    Option("default-address-pools", ("--default-address-pool",), "base=10.10.0.0/16,size=24; may be repeated", "list"),
    Option(
        "default-network-opts",
        ("--default-network-opt",),
        "driver=option=value for new networks of this host; may be repeated",
        "map",
    ),
    Option("registry-mirrors", ("--registry-mirror",), "URL of a mirror of docker.io; may be repeated", "list"),
    Option("insecure-registries", ("--insecure-registry",), "registry without TLS; may be repeated", "list"),
    Option("max-concurrent-downloads", ("--max-concurrent-downloads",), "layers a pull fetches at once", "number"),
    Option("max-concurrent-uploads", ("--max-concurrent-uploads",), "layers a push sends at once", "number"),
    Option("max-download-attempts", ("--max-download-attempts",), "tries at a layer", "number"),
    Option("http-proxy", ("--http-proxy",), "proxy for registries that are reached by HTTP"),
    Option("https-proxy", ("--https-proxy",), "proxy for registries that are reached by HTTPS"),
    Option("no-proxy", ("--no-proxy",), "hosts to reach without one, with commas"),
    Option(
        "shutdown-timeout",
        ("--shutdown-timeout",),
        "seconds that containers without a stop timeout have when the host goes down; -1: for ever (default 15)",
        "number",
    ),
    Option("log-driver", ("--log-driver",), "default log driver of containers"),
    Option("log-opts", ("--log-opt",), "default log driver option; may be repeated", "map"),
    Option("runtime", ("--runtime",), "OCI runtime: a name on the PATH or a path (crun by default)"),
    Option("default-runtime", ("--default-runtime",), "the same by its name in runtimes"),
    Option("runtimes", ("--add-runtime",), "name=path of a runtime that containers can name; may be repeated", "map"),
    Option("cgroup-parent", ("--cgroup-parent",), "cgroup or systemd slice that holds the containers' cgroups"),
    Option("exec-opts", ("--exec-opt",), "native.cgroupdriver=systemd gives each container a scope unit", "list"),
    Option("default-ulimits", ("--default-ulimit",), "name=soft:hard for containers; may be repeated", "map"),
    Option("default-shm-size", ("--default-shm-size",), "size of their /dev/shm, as 64M"),
    Option("default-ipc-mode", ("--default-ipc-mode",), "shareable or private"),
    Option("default-cgroupns-mode", ("--default-cgroupns-mode",), "host or private"),
    Option("cdi-spec-dirs", ("--cdi-spec-dir",), "directory with files about devices (CDI); may be repeated", "list"),
    Option("userns-remap", ("--userns-remap",), "user whose subordinate ids containers get; or default"),
    Option("init", ("--init",), "run an init in each container", "switch"),
    Option("no-new-privileges", ("--no-new-privileges",), "let no container gain privileges", "switch"),
    Option("seccomp-profile", ("--seccomp-profile",), "JSON file with the containers' profile; or unconfined"),
    Option(
        "authorization-plugins",
        ("--authorization-plugin",),
        "plugin that is asked about each request of the API; may be repeated",
        "list",
    ),
    Option("metrics-addr", ("--metrics-addr",), "address:port on which /metrics answers in Prometheus' format"),
    Option("metrics-containers", ("--metrics-containers",), "tell there what each container uses, too", "switch"),
    Option("ui", ("--ui",), "address:port of a page that shows what this engine and its swarm do (shoald open --key)"),
    Option("ui-read-only", ("--ui-read-only",), "let nobody change anything there", "switch"),
    Option("api-cors-header", ("--api-cors-header",), "origin that browsers may call the API from"),
    Option("swarm-root-ca", ("--swarm-root-ca",), "PEM file with certificate and key of the root of a new swarm"),
    Option("swarm-default-advertise-addr", ("--swarm-default-advertise-addr",), "address or interface other nodes use"),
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
            raise InvalidArgument(f"{self.key}: {value!r} can't be had: {self.why}")


class Builder(Foreign, frozen=True):
    """Settings of BuildKit: its cache, and the rights of builds."""

    def check(self, value: Any) -> None:
        rights = _named(_named(value).get("entitlements"))
        if rights.get("network-host") is False:
            raise InvalidArgument(
                f"{self.key}: entitlements: network-host: False can't be had: a build gets the host's network when its "
                "client allows it"
            )


def _named(value: Any) -> dict[str, Any]:
    """An object of daemon.json by keys in lower case; dockerd takes both cases."""
    return {str(key).lower(): each for key, each in value.items()} if isinstance(value, dict) else {}


_OWN_RUNTIME = "containers are run without containerd"
_FIREWALL = "published ports and the isolation of networks are rules of the host's firewall"
_REALTIME = "real-time scheduling is set for single containers"
FOREIGN: tuple[Foreign, ...] = (
    Foreign("storage-driver", "layers are always joined by overlayfs", harmless=("", "overlay2", "overlay")),
    Foreign("storage-opts", "overlayfs is used without options", "list", "storage-opt", harmless=([],)),
    Foreign("live-restore", "containers always outlive the daemon", "switch"),
    Foreign("containerd", _OWN_RUNTIME),
    Foreign("containerd-namespace", _OWN_RUNTIME),
    Foreign("containerd-plugin-namespace", _OWN_RUNTIME, flag="containerd-plugins-namespace"),
    Foreign("cri-containerd", _OWN_RUNTIME, "switch"),
    Foreign("init-path", "--init uses an init of Shoal's own"),
    Foreign("userland-proxy-path", "userland-proxy is a program of Shoal's own"),
    Foreign("iptables", _FIREWALL, "switch", harmless=(True,)),
    Foreign("ip6tables", _FIREWALL, "switch", harmless=(True,)),
    Foreign("allow-direct-routing", "other hosts reach published ports alone", "switch", harmless=(False,)),
    Foreign("ip-forward", "containers reach other hosts by it", "switch", harmless=(True,)),
    Foreign("experimental", "there is nothing experimental to turn on", "switch"),
    Foreign("features", "what Shoal has is always on", "object", "feature"),
    Builder("builder", "build cache is removed by docker builder prune only", "object"),
    Foreign("raw-logs", "log lines have full times and no colours", "switch"),
    Foreign("network-control-plane-mtu", "managers and nodes talk by TCP", "number"),
    Foreign("network-diagnostic-port", "shoald debug network-check tells what it would", "number"),
    Foreign("swarm-raft-heartbeat-tick", "docker swarm update sets it for the whole swarm", "number"),
    Foreign("swarm-raft-election-tick", "docker swarm update sets it for the whole swarm", "number"),
    Foreign("allow-nondistributable-artifacts", "layers that may not be pushed are not", "list", harmless=([],)),
    Foreign("cpu-rt-period", _REALTIME, "number", harmless=(0,)),
    Foreign("cpu-rt-runtime", _REALTIME, "number", harmless=(0,)),
    Foreign("rootless", "shoald needs root", "switch", harmless=(False,)),
    Foreign("selinux-enabled", "containers get no SELinux labels", "switch", harmless=(False,)),
)

ALL: tuple[Option | Foreign, ...] = (*OPTIONS, *FOREIGN)
