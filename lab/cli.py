"""`script/lab`: the command line of the lab. Thin: parse, call `Lab`, print."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from typing import get_args

from lab import scenarios, swarm
from lab import state as states
from lab.lab import Lab, ping
from lab.paths import LabError
from lab.state import Distance, Engine, alive


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; returns its exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    rest: list[str] = []
    if "--" in words:  # the words after `--` are the command to run inside the host
        cut = words.index("--")
        words, rest = words[:cut], words[cut + 1 :]
    arguments = _parser().parse_args(words)
    try:
        status = int(arguments.call(Lab(arguments.name), arguments, rest) or 0)
        sys.stdout.flush()
        return status
    except BrokenPipeError:  # `script/lab scenario | head` has read enough
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except LabError as error:
        print(f"lab: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130


def up(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab up"""
    extra = [*a.daemon_arg, *rest]
    lab.up(
        managers=a.managers,
        workers=a.workers,
        engine=a.engine,
        registry=not a.no_registry,
        daemon_args=extra,
        unprivileged=a.unprivileged,
        behind_nat=a.nat,
        timeout_s=a.timeout,
    )
    try:
        if a.sites:
            lab.apart(_groups(a.sites), _distance(a))
        if not a.no_swarm:
            swarm.form(lab, timeout_s=a.timeout)
    except LabError:
        if not a.keep:
            lab.down()
        raise
    first = next(iter(lab.state().hosts))
    name = "" if lab.name == "lab" else f" --name {lab.name}"
    what = "info" if a.no_swarm else "node ls"
    print(f"Lab is up: {', '.join(lab.state().hosts)}. Next:")
    print(f"  script/lab{name} exec {first} -- docker {what}")
    print(f"  script/lab{name} status | logs {first} -f | kill {first} | partition … | down")
    print(f"  export DOCKER_HOST=unix://{lab.socket(first)}")


def down(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab down"""
    lab.down()


def status(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab status"""
    state = lab.state()
    print(f"{'HOST':<10}{'ROLE':<10}{'ADDRESS':<14}{'POWER':<7}{'ENGINE':<14}LOG")
    for host in [*state.hosts.values(), *filter(None, [state.registry])]:
        power = alive(host.init)
        engine = "stopped" if not alive(host.daemon) else "running"
        if engine == "running" and host.role in ("manager", "worker"):
            engine = "answering" if ping(lab.socket(host.name)) else "not responding"
        log = lab.log(host.name)
        print(f"{host.name:<10}{host.role:<10}{host.address:<14}{'on' if power else 'off':<7}{engine:<14}{log}")
    for cut in state.cuts:
        print(f"cut: {cut.source} > {cut.target}")
    if state.sites:
        far = state.distance
        print(f"sites: {' / '.join(','.join(site) for site in state.sites)}")
        print(f"between them: {far.round_trip_ms:g} ms ± {far.jitter_ms:g}, {far.loss_percent:g} % lost")


def execute(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """`lab exec`: replaces this process with the command, so terminal, signals and exit status are the command's own.

    The command starts in the caller's directory if the host has this directory.
    """
    if not rest:
        raise LabError("no command given: script/lab exec HOST -- COMMAND …")
    command = lab.command(a.host, ["sh", "-c", 'cd "$0" 2>/dev/null; exec "$@"', os.getcwd(), *rest])
    sys.stdout.flush()
    os.execvpe(command[0], command, lab.environment())


def logs(lab: Lab, a: argparse.Namespace, rest: list[str]) -> int:
    """lab logs"""
    path = lab.log(a.host)
    follow = ["-f"] if a.follow else []
    return subprocess.run(["tail", "-n", "+1" if not a.tail else a.tail, *follow, str(path)], check=False).returncode


def partition(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab partition A,B / C"""
    left, right = _sides(a.sides)
    lab.partition(left, right, one_way=a.one_way)


def heal(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab heal [A / B]"""
    left, right = _sides(a.sides) if a.sides else ([], [])
    lab.heal(left, right)


def wireguard(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab wireguard"""
    for name in lab.state().hosts:
        lab.provide_wireguard(name)


def sites(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab sites A,B / C / D"""
    lab.apart(_groups(" ".join(a.sites)), _distance(a))


def kill(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab kill"""
    if a.whole:
        lab.power_off(a.host)
    else:
        lab.kill(a.host, a.signal)


def stop(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab stop"""
    if a.whole and alive(lab.host(a.host).daemon):
        lab.shut_down(a.host)
    elif a.whole:
        lab.power_off(a.host)
    else:
        lab.stop(a.host)


def start(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab start"""
    lab.start(a.host, timeout_s=a.timeout)


def ip(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab ip"""
    print(lab.host(a.host).address)


def listing(lab: Lab, a: argparse.Namespace, rest: list[str]) -> None:
    """lab list"""
    print("\n".join(states.names()) or "no lab is up")


def _sides(words: Sequence[str]) -> tuple[list[str], list[str]]:
    sides = _groups(" ".join(words))
    if len(sides) != 2 or not all(sides):
        raise LabError("name two sides: script/lab partition m1,w1 / m2")
    return sides[0], sides[1]


def _groups(text: str) -> list[list[str]]:
    """`m1,w1 / m2` -> [[m1, w1], [m2]]"""
    return [side.replace(",", " ").split() for side in text.split("/")]


def _distance(a: argparse.Namespace) -> Distance:
    return Distance(round_trip_ms=a.round_trip, jitter_ms=a.jitter, loss_percent=a.loss)


def _signal(text: str) -> int:
    try:
        return int(text) if text.isdigit() else signal.Signals[f"SIG{text.upper().removeprefix('SIG')}"].value
    except KeyError:
        raise argparse.ArgumentTypeError(f"no such signal: {text}") from None


def scenario(lab: Lab, a: argparse.Namespace, rest: list[str]) -> int:
    """lab scenario"""
    if a.scenario:
        return scenarios.run(a.scenario, a.times)
    print("\n".join(scenarios.scenarios()))
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="script/lab",
        description="Several swarm hosts on this machine, made of namespaces. See docs/contributing/lab.md.",
    )
    parser.add_argument("--name", default="lab", help="which lab (several can run at once)")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def command(word: str, call: object, text: str, *, host: bool = False) -> argparse.ArgumentParser:
        sub = commands.add_parser(word, help=text, description=text)
        sub.set_defaults(call=call)
        if host:
            sub.add_argument("host", help="m1, m2, …, w1, w2, … or registry")
        return sub

    def far(sub: argparse.ArgumentParser) -> None:
        sub.add_argument(
            "--round-trip", type=float, default=150.0, metavar="MS", help="round trip between two sites (default 150)"
        )
        sub.add_argument("--jitter", type=float, default=0.0, metavar="MS", help="variation of the round trip")
        sub.add_argument("--loss", type=float, default=0.0, metavar="PERCENT", help="packet loss between two sites")

    sub = command("up", up, "create the hosts, start their engines, and form a swarm")
    sub.add_argument("--sites", default="", metavar="GROUPS", help='as for sites: "m1,w1 / m2,w2 / m3"')
    far(sub)
    sub.add_argument("--managers", type=int, default=3)
    sub.add_argument("--workers", type=int, default=2)
    sub.add_argument("--no-swarm", action="store_true", help="do not form a swarm")
    sub.add_argument("--unprivileged", action="store_true", help="hosts in user namespaces, as in unprivileged LXC")
    sub.add_argument("--nat", action="append", default=[], metavar="HOST", help="put this worker behind NAT")
    sub.add_argument("--no-registry", action="store_true", help="no local registry")
    sub.add_argument(
        "--engine",
        choices=get_args(Engine),
        default="shoald",
        help="dockerd, dockerd-26, dockerd-28: run that instead of shoald",
    )
    sub.add_argument("--daemon-arg", action="append", default=[], metavar="ARG", help="passed to every engine")
    sub.add_argument("--timeout", type=float, default=60.0, help="timeout of each stage, in seconds")
    sub.add_argument("--keep", action="store_true", help="leave the lab up when the swarm does not form")
    command("down", down, "remove the lab, whatever its state")
    command("status", status, "show the state of each host")
    command("wireguard", wireguard, "give the hosts wg, and wireguard-go if the kernel has no WireGuard")
    command("list", listing, "list the labs on this machine")
    command("exec", execute, "run a command inside a host: exec m1 -- docker node ls", host=True)
    sub = command("logs", logs, "show a host's engine log", host=True)
    sub.add_argument("-f", "--follow", action="store_true")
    sub.add_argument("-n", "--tail", default="", help="only the last N lines")
    sub = command("partition", partition, "add a network partition: partition m1,w1 / m2,m3")
    sub.add_argument("sides", nargs="+")
    sub.add_argument("--one-way", action="store_true", help="drop only what the left sends to the right")
    sub = command("heal", heal, "remove all partitions, or one: heal m1 / m2")
    sub.add_argument("sides", nargs="*")
    sub = command(
        "sites", sites, "add latency between groups of hosts: sites m1,w1 / m2,w2 / m3; without names, remove it"
    )
    sub.add_argument("sites", nargs="*")
    far(sub)
    sub = command("kill", kill, "kill the engine of a host (its containers keep running)", host=True)
    sub.add_argument(
        "--host", dest="whole", action="store_true", help="simulate a power loss: kill everything on the host"
    )
    sub.add_argument("-s", "--signal", type=_signal, default=int(signal.SIGKILL))
    sub.add_argument("-9", dest="signal", action="store_const", const=int(signal.SIGKILL), help="the default")
    sub = command("stop", stop, "stop the engine of a host gracefully", host=True)
    sub.add_argument(
        "--host", dest="whole", action="store_true", help="shut the whole host down in order, as for a reboot"
    )
    sub = command("start", start, "start a host and its engine", host=True)
    sub.add_argument("--timeout", type=float, default=60.0)
    sub = command("scenario", scenario, "run a fault scenario in its own lab; without a name, list them")
    sub.add_argument("scenario", nargs="?", default="", help="its name, or a unique part of it")
    sub.add_argument("--times", type=int, default=1, help="number of runs")
    command("ip", ip, "print the address of a host", host=True)
    return parser
