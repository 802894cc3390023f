"""The decisions of the everyday commands that need no swarm."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.errors import Conflict, Forbidden, Internal, ShoalError
from api.types.servicestatus import PlannedResult
from api.types.stacks import ONE_OFF_LABEL
from api.types.volumeviews import SwarmVolume
from cli.main import main
from cli.swarm.stacks import remove
from cli.swarm.stacks.remove import volumes_of_stack


@pytest.mark.parametrize(
    ("name", "hint"),
    [("secret", "Use docker secret"), ("up", "Use shoal deploy"), ("down", "Use shoal rm"), ("restrat", "restart?")],
)
def test_an_unknown_command_names_the_one_to_use(name, hint, capsys):
    assert main([name]) == 2
    assert hint in capsys.readouterr().err


def test_exec_says_how_to_pass_a_command_with_options(capsys):
    with pytest.raises(SystemExit):
        main(["exec", "db", "ls", "-l"])
    error = capsys.readouterr().err
    assert "unrecognized arguments: -l\n" in error
    assert "Put -- before" in error


def test_only_the_volumes_that_a_stack_has_created_and_uses_alone_go_with_it():
    def volume(name, stack, *slots, driver="local"):
        return SwarmVolume(name=name, node_id="n", node="n", stack=stack, slots=list(slots), driver=driver)

    rows = [
        volume("used", "shop", "shop_db.1"),
        volume("left", "shop"),
        volume("global", "shop", "shop_agent"),
        volume("external", "", "shop_db.1"),
        volume("shared", "shop", "shop_db.1", "reports_job.1"),
        volume("remote", "shop", "shop_db.1", driver="plugin"),
        volume("shop_staging_data", "shop_staging", "shop_staging_db.1"),
        volume("/srv/uploads", "", "shop_db.1", driver="bind"),
        volume("now external", "shop", "shop_db.1"),
        replace(volume("awaited", "shop"), named_by=["report"]),
    ]
    own, kept = volumes_of_stack(rows, "shop", {"shop_db", "shop_agent"}, {"now external"})
    assert [row.name for row in own] == ["used", "left", "global"]
    assert [row.name for row, _ in kept] == ["external", "shared", "remote", "now external", "awaited"]


class Manager:
    """Has two services, a network and two volumes of the stack `s`."""

    def __init__(self, **errors):
        self.errors = errors
        self.services = ["s_run", "s_web"]
        self.removed = []

    def get(self, path, kind, **query):
        labels = {"s_run": {ONE_OFF_LABEL: "True"}}
        return [SimpleNamespace(spec={"Name": name, "Labels": labels.get(name, {})}) for name in self.services]

    def post(self, path, kind, body):
        return [PlannedResult(name=change.ref, error=self.errors.get(change.ref, "")) for change in body.changes]

    def request(self, method, path, body=None):
        name = body.name if body is not None else path.rpartition("/")[2]
        if name in self.errors:
            raise self.errors[name]
        self.removed.append(name)

    def timeout(self, seconds):
        return nullcontext()

    def remove_all(self):
        objects = [remove._Object("service", name, name) for name in self.services]
        objects.append(remove._Object("network", "s_net", "s_net"))
        volumes = [SwarmVolume(name=name, node_id="n", node="m1") for name in ("s_one", "s_two")]
        return remove._remove_all(self, "s", objects, volumes, 1)


def test_a_service_of_shoal_run_that_cannot_be_removed_stops_the_removal_before_it_begins():
    manager = Manager(s_run="access denied")
    with pytest.raises(Conflict, match="nothing was removed"):
        remove._check_removable(manager, "s", {"s_run", "s_web"})
    manager.services.remove("s_run")  # it has ended by itself
    remove._check_removable(manager, "s", {"s_run", "s_web"})


def test_a_volume_that_cannot_be_removed_does_not_keep_the_others():
    manager = Manager(s_one=Forbidden("access denied"))
    assert manager.remove_all() == ["volume s_one on m1: access denied"]
    assert manager.removed == ["s_run", "s_web", "s_net", "s_two"]
    assert Manager().remove_all() == []


@pytest.mark.parametrize("error", [Internal("disk failure"), KeyboardInterrupt()])
def test_a_failed_stack_removal_lists_the_remaining_objects(error):
    with pytest.raises(ShoalError, match="Run the command again") as raised:
        Manager(s_web=error).remove_all()
    left = [line.strip() for line in raised.value.message.splitlines() if line.startswith("  ")]
    assert left == ["service s_web", "network s_net", "volume s_one on m1", "volume s_two on m1"]
