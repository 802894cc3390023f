#!/usr/bin/env python3
"""The command that runs benchmarks: `benchmarks/run.py engine` (as root, after script/bootstrap --test).

Each benchmark prints a table and stores its figures, the machine's facts and the commit in benchmarks/results/.
"""

import argparse
import importlib
import os
import sys
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PYTHON = ROOT / ".venv" / "bin" / "python"
MODULES = {"idle": "peers.idle", "peers": "peers.measure", "previous": "previous.measure", "site": "siterestore"}
"""Of the benchmarks whose module has another name."""
PARAMETERS = {
    "bytes": "size",
    "files": "count",
    "idle": "idle_s",
    "memory": "large_mb",
    "rate": "rate_mbit",
    "rest": "rest_s",
    "size": "size_mb",
    "systems": "names",
}
"""Each option is passed to the module's `run`; these under another name."""


def positive(text: str) -> int:
    """An argument that must be 1 or more."""
    if (number := int(text)) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return number


def make_parser() -> argparse.ArgumentParser:
    """One command for each benchmark."""
    parser = argparse.ArgumentParser(prog="benchmarks/run.py", description="Benchmarks of Shoal beside a real dockerd.")
    commands = parser.add_subparsers(required=True, dest="what")
    previous = commands.add_parser("previous", help="containers, builds, services and traffic, beside the last release")
    previous.add_argument("--turns", type=positive, default=20, help="of each version (default 20)")
    groups = ["engine", "services", "deployment", "cluster"]
    previous.add_argument(
        "--parts", nargs="+", choices=[*groups, "proxy", "broken", "unchanged", "prune"], default=groups
    )
    failover = commands.add_parser("failover", help="from the death of the leader to the next write")
    failover.add_argument("--runs", type=int, default=10, help="deaths per engine (default 10)")
    engines = ["shoald", "dockerd", "dockerd-26", "dockerd-28"]
    failover.add_argument("--engines", nargs="+", choices=engines, default=["shoald", "dockerd-28"])
    starved = commands.add_parser("starved", help="writes through three managers with a small CPU quota each")
    starved.add_argument("--engines", nargs="+", choices=engines, default=["shoald", "dockerd-28"])
    starved.add_argument("--percent", type=float, default=2, help="of a core, for each host (default 2)")
    starved.add_argument("--seconds", type=positive, default=120, help="of writing, for each engine (default 120)")
    outage = commands.add_parser("outage", help="failed requests at power losses, daemon outages, drains, updates")
    outage.add_argument("--turns", type=int, default=3, help="of each event and engine (default 3)")
    outage.add_argument("--engines", nargs="+", choices=["shoald", "dockerd-28"], default=["shoald", "dockerd-28"])
    outage.add_argument("--only", default="", help="a part of an event's name")
    https = commands.add_parser("https", help="the HTTP proxy beside Traefik and Caddy: requests, uploads, new routes")
    https.add_argument("--turns", type=int, default=3, help="of each proxy (default 3)")
    https.add_argument("--seconds", type=int, default=5, help="of each load (default 5)")
    https.add_argument("--routes", type=int, default=500, help="in the second half (default 500)")
    engine = commands.add_parser("engine", help="exec, containers, logs, copies, memory, restart of one host")
    engine.add_argument("--quick", action="store_true", help="a fifth of the work")
    api = commands.add_parser("api", help="single requests of one host")
    api.add_argument("--runs", type=int, default=40, help="containers of each engine (default 40)")
    stack = commands.add_parser("stack", help="docker stack deploy until all runs; a task's line to service logs -f")
    stack.add_argument("--turns", type=int, default=5, help="of each engine (default 5)")
    stack.add_argument("--lines", type=int, default=100, help="of the log (default 100)")
    deploy = commands.add_parser("deploy", help="from a one-line change in a three-service app to its new task")
    deploy.add_argument("--turns", type=int, default=5, help="of each engine (default 5)")
    distant = commands.add_parser("distant", help="deployments through a delay: time, the client's CPU, round trips")
    tools = ["shoal", "stack", "compose"]
    distant.add_argument("--tools", nargs="+", choices=tools, default=tools)
    distant.add_argument("--services", type=positive, nargs="+", default=[5, 15], help="of a stack (default 5 15)")
    distant.add_argument("--delays", type=int, nargs="+", default=[0, 150], help="ms per round trip (default 0 150)")
    distant.add_argument("--turns", type=positive, default=3, help="of each figure (default 3)")
    distant.add_argument("--builds", type=int, default=0, help="services that are built (default 0)")
    distant.add_argument("--client", default="", help="the absolute path of another shoal, such as an earlier one")
    rollout = commands.add_parser("rollout", help="with a default health check: a deployment's outage, three replicas")
    rollout.add_argument("--turns", type=positive, default=3, help="of each engine (default 3)")
    rollout.add_argument("--rollouts", type=positive, default=3, help="turns with three replicas (default 3)")
    network = commands.add_parser("network", help="swarm networks: between hosts, one update among many, to every node")
    network.add_argument("--turns", type=int, default=7, help="transfers of each kind (default 7)")
    network.add_argument("--reach", type=int, default=10, help="services to wait for (default 10)")
    firewall = commands.add_parser("firewall", help="new connections to a published port behind ufw, beside 0.9.0")
    firewall.add_argument("--turns", type=positive, default=80, help="of each version (default 80)")
    firewall.add_argument("--connections", type=positive, default=300, help="of each turn (default 300)")
    wireguard = commands.add_parser("wireguard", help="throughput of an overlay inside WireGuard")
    wireguard.add_argument("--turns", type=int, default=7, help="transfers of each kind (default 7)")
    simulated = commands.add_parser("simulated", help="a service on simulated nodes, by a real manager over gRPC")
    simulated.add_argument("--nodes", type=int, default=100)
    simulated.add_argument("--tasks", type=int, default=1_000)
    simulated.add_argument("--services", type=int, default=1, help="that share the tasks (default 1)")
    simulated.add_argument("--secrets", type=int, default=0, help="each with a service; some get a new version")
    simulated.add_argument("--rest", type=float, default=10, help="seconds of watching it at rest (default 10)")
    simulated.add_argument("--turns", type=positive, default=3, help="each on a new swarm (default 3)")
    builds = commands.add_parser("builds", help="docker build by buildx: cold, cached, large contexts, stages")
    builds.add_argument("--turns", type=int, default=5, help="of each engine (default 5)")
    builds.add_argument("--size", type=int, default=200, help="megabytes of the large context (default 200)")
    registry = commands.add_parser("registry", help="pull, push, a build from a cache, two platforms: by a registry")
    registry.add_argument("--turns", type=int, default=4, help="of each engine (default 4)")
    registry.add_argument("--size", type=int, default=200, help="megabytes of the image (default 200)")
    distribution = commands.add_parser("distribution", help="an image reaches four nodes, beside push and pull")
    distribution.add_argument("--turns", type=int, default=3, help="of each way (default 3)")
    distribution.add_argument("--size", type=int, default=200, help="megabytes of the image (default 200)")
    distribution.add_argument("--rate", type=int, default=100, help="Mbit/s that a host sends (default 100; 0: skip)")
    distribution.add_argument("--memory", type=int, default=2000, help="megabytes of the large layer (default 2000)")
    commits = commands.add_parser("commits", help="commits per second of three managers, beside etcd 3.4")
    commits.add_argument("--seconds", type=float, default=8, help="each figure (default 8)")
    commits.add_argument("--idle", type=float, default=20, help="seconds of watching idle managers (default 20)")
    commits.add_argument("--turns", type=positive, default=3, help="of each system (default 3)")
    site = commands.add_parser("site", help="the restore of a whole site from S3, beside plain restic")
    site.add_argument("--size", type=int, default=2000, help="megabytes of its volume (default 2000)")
    site.add_argument("--turns", type=int, default=2, help="of each figure (default 2)")
    volumes = commands.add_parser("volumes", help="moves, backups and standby copies of PostgreSQL, beside plain rsync")
    volumes.add_argument("--size", type=positive, default=2000, help="megabytes of the database (default 2000)")
    volumes.add_argument("--turns", type=int, default=3, help="of each figure (default 3)")
    backups = commands.add_parser("backups", help="the site's first backup, and the CPU time within a freeze")
    backups.add_argument("--parts", nargs="+", choices=["site", "volumes", "file"], default=["site", "volumes", "file"])
    backups.add_argument("--services", type=positive, default=20, help="of the site, each with a volume (default 20)")
    backups.add_argument("--size", type=positive, default=2000, help="megabytes of the large file (default 2000)")
    backups.add_argument("--turns", type=positive, default=3, help="of each figure (default 3)")
    growth = commands.add_parser("growth", help="cost per service, task and health check at 1x, 3x and 10x the size")
    parts = ["services", "tasks", "overlay", "idle", "logs", "updates"]
    growth.add_argument("--parts", nargs="+", choices=parts, default=parts)
    growth.add_argument("--engines", nargs="+", choices=["shoald", "dockerd-28"], default=["shoald", "dockerd-28"])
    growth.add_argument("--services", type=int, default=500, help="at 10x (default 500)")
    growth.add_argument("--tasks", type=int, default=200, help="at 10x (default 200)")
    growth.add_argument("--turns", type=positive, default=3, help="of each part and engine (default 3)")
    sites = commands.add_parser("sites", help="a manager's CPU with 5 and 100 small stacks: idle, polls, eight updates")
    sites.add_argument("--stacks", type=positive, default=100, help="the larger size (default 100)")
    sites.add_argument("--idle", type=positive, default=30, help="seconds of measuring idle CPU (default 30)")
    daily = commands.add_parser(
        "commands", help="deploy, stop, start, backup and others, with a stack and ten times it"
    )
    daily.add_argument("--apps", type=positive, default=2, help="of three services each, at first (default 2)")
    daily.add_argument("--turns", type=positive, default=3, help="of each size (default 3)")
    peers = commands.add_parser("peers", help="beside Docker Swarm, Kubernetes and Nomad: starts, updates, memory, CPU")
    systems = ["shoal", "swarm", "kubernetes", "nomad"]
    peers.add_argument("--systems", nargs="+", choices=systems, default=systems)
    peers.add_argument("--turns", type=positive, default=3, help="of each system (default 3)")
    peers.add_argument("--idle", type=positive, default=15, help="seconds of measuring idle CPU (default 15)")
    peers.add_argument("--quick", action="store_true", help="a fifth of the tasks")
    idle = commands.add_parser("idle", help="CPU with one and three managers, and a host's memory, beside the peers")
    idle.add_argument("--turns", type=positive, default=3, help="of each system (default 3)")
    idle.add_argument("--idle", type=positive, default=15, help="seconds of each CPU figure (default 15)")
    commands.add_parser("nodeadd", help="shoal node add for a further host, beside the first")
    hosts = commands.add_parser("hosts", help="real daemons on 10, 30 and 60 hosts: an idle worker, a rolling update")
    hosts.add_argument("--sizes", type=positive, nargs="+", default=[10, 30, 60], help="hosts (default 10 30 60)")
    hosts.add_argument("--turns", type=positive, default=3, help="of each size (default 3)")
    hosts.add_argument("--idle", type=positive, default=30, help="seconds of watching the workers (default 30)")
    leaks = commands.add_parser("leaks", help="memory and descriptors during deployments and jobs, by Raft snapshot")
    leaks.add_argument("--snapshots", type=positive, default=3, help="to wait for (default 3)")
    leaks.add_argument("--interval", type=positive, default=10_000, help="entries between two (default 10,000)")
    files = commands.add_parser("files", help="a volume of small files: a move beside plain rsync, a backup's freeze")
    files.add_argument("--files", type=positive, default=100_000, help="in the volume (default 100,000)")
    files.add_argument("--bytes", type=int, default=1_000, help="of each file (default 1,000)")
    files.add_argument("--turns", type=positive, default=3, help="of each figure (default 3)")
    return parser


def load(arguments: argparse.Namespace) -> partial[None]:
    """The chosen benchmark's `run`, with its options."""
    options = {PARAMETERS.get(name, name): value for name, value in vars(arguments).items() if name != "what"}
    module = importlib.import_module(f"benchmarks.{MODULES.get(arguments.what, arguments.what)}")
    return partial(module.run, **options)


def main() -> int:
    """Choose and run one benchmark."""
    arguments = make_parser().parse_args()
    if Path(sys.prefix) != ROOT / ".venv":  # started by the machine's Python
        os.execv(PYTHON, [str(PYTHON), str(Path(__file__).resolve()), *sys.argv[1:]])
    sys.path.insert(0, str(ROOT))
    from lab.paths import LabError

    benchmark = load(arguments)
    try:
        benchmark()
    except LabError as error:
        print(f"benchmark: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
