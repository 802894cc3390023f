"""The parts of the daemon for verdicts: the leader's program, and the search for changes of data."""

import logging
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import daemon
from base.supervise import OnFailure
from tests.simulation.system import client
from tests.simulation.system.loop import Process

EXISTS = Path(daemon.__file__).with_name("takeover").is_dir()
"""The simulation also runs release 0.3.1. An import would find the package in the installed checkout then."""


class _Child(Process):
    """It ends with its daemon."""

    def __init__(self, parent):
        self._parent = parent
        super().__init__(parent.computer)

    @property
    def alive(self):
        return self._alive and self._parent.alive

    @alive.setter
    def alive(self, value):
        self._alive = value


def services(world, host, tasks, containers):
    """Returns those of a member, and what serves the routes of data changes."""
    if not EXISTS:
        return [], None
    from daemon.features.deploychecks.datachanges import SwarmDataChanges
    from daemon.takeover import loader

    finds_untouched = hasattr(SwarmDataChanges, "is_data_untouched")  # release 0.10.0 does not
    changes = SwarmDataChanges(tasks.is_changing_data, *([containers.inspect] if finds_untouched else []))
    takeovers = partial(loader.run, partial(_run_program, world, host))
    listed = [(takeovers, "takeovers", OnFailure.RESTART), (changes.run, "data-changes", OnFailure.RESTART)]
    return listed, changes


async def _run_program(world, host, order):
    from cli.swarm.deploy.takeover import verdict

    entry = world.note(f"# {host.name} takes over revision {order.revision} of {order.stack}")
    if world.error_of_leader:
        return world.error_of_leader
    command, process = client.Command(host, accident=world.accident_of_leader), _Child(host.daemon)
    entry.printed = command.printed
    world.takeovers.append(SimpleNamespace(order=order, command=command))
    try:
        await command.run(host, partial(verdict.main, f"tcp://{host.address}:2375", order), process)
    finally:
        process.alive = False
        host.network.changed()
    logging.getLogger(__name__).info("exit status %s\n%s", command.status, command.output)
    return command.output.strip().rpartition("\n")[2] if command.status else ""


def install(world):
    """Files have the time of the real clock, so programs note the virtual time of their writes."""
    if EXISTS:
        from worker.exec import datachanges

        datachanges.change_time_ns = lambda status: world.change_times_ns.get(status.st_ino, 0)
