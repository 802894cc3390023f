"""The decisions of the everyday commands that need no swarm."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from api.types.volumeviews import SwarmVolume
from cli.main import main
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
    assert ("unrecognized arguments: -l\n" in error, "Put -- before" in error) == (True, True)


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
