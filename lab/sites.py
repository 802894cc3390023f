"""Sites: groups of hosts with delay, jitter and loss between them.

Each site has its own bridge. A line connects this bridge with the lab's bridge, and a wirefilter makes the line slow
(the kernel may lack netem). A packet between two sites takes two lines, so each line gets half of the distance. Hosts
without a site, the registry among them, are on the lab's bridge, halfway between the sites.
"""

from collections.abc import Iterable, Sequence

from lab.hosts import run_in
from lab.network import BRIDGE, batch
from lab.paths import TOOLS, LabError, tool, tool_environment
from lab.state import Distance, Host

LINES = "/run/lines"
"""Directory inside the switch for the sockets and process ids of the lines."""
LINES_BETWEEN_SITES = 2


def checked(sites: Sequence[Sequence[str]], known: Iterable[str]) -> tuple[tuple[str, ...], ...]:
    """The sites, if every host is known and in one site only. Raises LabError otherwise."""
    hosts, seen = set(known), set[str]()
    for name in (name for site in sites for name in site):
        if name not in hosts:
            raise LabError(f"no host {name} (there are {', '.join(sorted(hosts))})")
        if name in seen:
            raise LabError(f"{name} is in two sites")
        seen.add(name)
    return tuple(tuple(site) for site in sites if site)


def bridge_of(host: str, sites: Sequence[Sequence[str]]) -> str:
    """The bridge that a host's port belongs to."""
    return next((_bridge(number) for number, site in enumerate(sites, 1) if host in site), BRIDGE)


def filter_options(distance: Distance) -> list[str]:
    """Options of the wirefilter for one line. A round trip takes each line twice, there and back."""
    passes = 2 * LINES_BETWEEN_SITES
    loss = 100 * (1 - (1 - distance.loss_percent / 100) ** (1 / LINES_BETWEEN_SITES))
    delay = f"{distance.round_trip_ms / passes:g}+{distance.jitter_ms / passes:g}"
    return ["-d", delay, "-l", f"{loss:.4f}"]


def lay(lab: str, switch: Host, before: int, sites: Sequence[Sequence[str]], distance: Distance) -> None:
    """Remove the lines of the `before` old sites, then make the lines of the new sites and move the hosts' ports
    there."""
    ports = run_in(lab, switch, ["ls", "/sys/class/net"]).split()
    if before:  # the ended programs remove some of their files themselves
        run_in(lab, switch, ["sh", "-c", f"kill $(cat {LINES}/*.pid); rm -rf {LINES}"])
    numbers = range(1, before + 1)
    taken = [host for host in ports if host[0] in "mw"]
    lines = [f"link set {host} master {BRIDGE}" for host in taken if before]
    lines += [f"link del {name}" for number in numbers for name in (*_taps(number), _bridge(number))]
    for number, site in enumerate(sites, 1):
        near, far = _taps(number)
        lines += [
            f"link add {_bridge(number)} type bridge forward_delay 0 stp_state 0",
            f"link set {_bridge(number)} up",
            f"tuntap add {near} mode tap",
            f"tuntap add {far} mode tap",
            f"link set {near} master {_bridge(number)} up",
            f"link set {far} master {BRIDGE} up",
            *(f"link set {host} master {_bridge(number)}" for host in site if host in taken),
        ]
    batch(lab, switch, lines)
    for number in range(1, len(sites) + 1):
        _start_line(lab, switch, number, distance)


def _start_line(lab: str, switch: Host, number: int, distance: Distance) -> None:
    """Start a line between a tap and a vde switch, since a wirefilter can't connect two taps. Both run as daemons."""
    (near, far), directory = _taps(number), f"{LINES}/{number}"
    plugins = next((TOOLS / "root/usr/lib").glob("*-linux-gnu/vdeplug"))
    environment = tool_environment() | {"VDEPLUGIN_PATH": str(plugins)}
    run_in(lab, switch, ["mkdir", "-p", LINES])
    hub = [str(tool("vde_switch")), "--daemon", "--hub", "--tap", near, "--sock", directory]
    run_in(lab, switch, [*hub, "--pidfile", f"{directory}-hub.pid"], env=environment)
    line = [str(tool("wirefilter")), "--daemon", "-v", f"{directory}:tap://{far}", *filter_options(distance)]
    run_in(lab, switch, [*line, "--pidfile", f"{directory}-line.pid"], env=environment)


def _bridge(number: int) -> str:
    return f"site{number}"


def _taps(number: int) -> tuple[str, str]:
    """At the site's end of the line, and at the lab's."""
    return f"near{number}", f"far{number}"
