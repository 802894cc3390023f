"""Execs when the daemon or their container ends."""

import pytest

from api.errors import Conflict, NotFound
from api.types.exec import ExecBody
from tests.support.waiting import eventually


async def test_a_crash_after_the_exit_code_is_saved_leaves_nothing_in_the_runtime(bench, monkeypatch):
    await bench.run("web")
    made = await bench.containers.execs.create("web", ExecBody(cmd=["true"]))
    await bench.containers.execs.start(made.id, detach=True, tty=False)
    skipped = []

    async def crash_before_cleanup(*ids):
        skipped.append(ids)

    with monkeypatch.context() as patch:
        patch.setattr(bench.runtime, "forget_exec", crash_before_cleanup)
        bench.runtime.processes[f"exec {made.id}"].ends(3)
        await eventually(lambda: skipped)

    after = await bench.again()
    assert after.execs.inspect(made.id).exit_code == 3
    assert f"exec {made.id}" not in bench.runtime.processes


async def test_a_command_whose_container_ends_first_does_not_count_as_successful(bench, monkeypatch):
    async def ended(*arguments):
        raise NotFound("no such container")

    await bench.run("web")
    made = await bench.containers.execs.create("web", ExecBody(cmd=["true"]))
    monkeypatch.setattr(bench.runtime, "exec", ended)
    with pytest.raises(Conflict):
        await bench.containers.execs.start(made.id, detach=True, tty=False)
    assert bench.containers.execs.inspect(made.id).exit_code == 128
