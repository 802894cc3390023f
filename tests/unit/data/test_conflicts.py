"""A flag allows only what it names, and a refusal says how to finish the edit."""

import shlex

import pytest

from api.types.dataplan import CopyStep, DataCopy, Refusal, RefusalCode
from cli.swarm.deploy.plan.copycommands import format_commands
from tests.unit.data import stacks
from tests.unit.data.stacks import at, copy, mounting, texts

BEFORE = {"web": mounting("uploads"), "backup": mounting("dumps")}
JOINED = {"web": mounting("uploads"), "backup": mounting("dumps", "uploads")}


def join(services=JOINED, backup_node="w2", **options):
    volumes = copy("uploads", "w1", "s_web.1"), copy("dumps", backup_node, "s_backup.1")
    return stacks.plan(services, *volumes, before=BEFORE, homes={"s_web": {"w1"}, "s_backup": {backup_node}}, **options)


@pytest.mark.parametrize("flag", [{}, {"allow_empty_volumes": ["dumps", "uploads"]}, {"allow_empty": True}])
def test_no_flag_shares_a_volume_between_services_that_stay_on_different_nodes(flag):
    (text,) = texts(join(**flag), RefusalCode.NO_NODE)
    assert text.endswith("--label-add shoal.volumes=move s_backup && shoal volume move s_backup w1")


def test_services_on_one_node_may_share_a_volume():
    assert texts(join(backup_node="w1")) == []


def test_the_other_service_moves_if_a_constraint_keeps_the_changed_one():
    (text,) = texts(join(JOINED | {"backup": mounting("dumps", "uploads", on="node.hostname==w2")}))
    assert text.endswith("shoal volume move s_web w2")


def test_a_flag_must_name_the_volume_that_would_be_empty():
    def plan(*names):
        facts = {"before": {"db": mounting("own")}, "homes": {"s_db": {"w2"}}, "allow_empty_volumes": list(names)}
        return stacks.plan({"db": mounting("own", "v")}, copy("own", "w2", "s_db.1"), copy("v", "w1"), **facts)

    assert [refusal.place for refusal in plan().refusals] == ["v"]
    assert [refusal.place for refusal in plan("own").refusals] == ["v"]
    assert plan("v").refusals == []


def test_a_flag_for_one_of_two_empty_volumes_does_not_allow_the_other():
    services = {"db": mounting("a", "b", on="node.role==manager")}
    found = stacks.plan(services, copy("a", "w1"), copy("b", "w1"), allow_empty_volumes=["a"])
    assert [refusal.place for refusal in found.refusals] == ["b"]


def test_a_file_of_the_project_for_a_service_on_a_worker_is_advised_to_be_read_only():
    facts = {"before": {"db": mounting("v")}, "homes": {"s_db": {"w1"}}}
    (refusal,) = stacks.plan({"db": mounting("v", "/p/conf.sh")}, copy("v", "w1", "s_db.1"), **facts).refusals
    assert refusal.place == "/p/conf.sh"
    assert "add :ro" in refusal.remedies[0]


def test_a_volume_that_moves_up_gets_the_files_at_their_old_path():
    facts = {"before": {"db": at("old", "/db/data")}, "homes": {"s_db": {"w1"}}}
    (refusal,) = stacks.plan({"db": at("new", "/db")}, copy("old", "w1", "s_db.1"), **facts).refusals
    step = CopyStep(node_id="w1", node="w1", source="old", destination="new", destination_path="data")
    assert refusal.copy == DataCopy(stop={"s_db": 1}, steps=[step], start={"s_db": 1})


@pytest.mark.parametrize(("old", "new"), [(at("/srv/a"), at("/srv/a/data")), (at("old"), at("new", "/data/below"))])
def test_no_command_copies_a_directory_into_itself_or_one_that_has_no_files(old, new):
    facts = {"before": {"db": old}, "homes": {"s_db": {"w1"}}}
    (refusal,) = stacks.plan({"db": new}, copy(old["volumes"][0]["source"], "w1", "s_db.1"), **facts).refusals
    assert refusal.copy is None
    assert "copy the files on each node" in refusal.remedies[0]


def refusal_with(source, destination="new"):
    step = CopyStep(node_id="w1", node="w1", source=source, destination=destination)
    return Refusal(code=RefusalCode.MISSING_DATA, text="", copy=DataCopy(steps=[step]))


def test_a_path_stays_data_in_the_commands():
    _, command, *_ = format_commands("s", [refusal_with("/srv/a,b; $(reboot)")])
    assert 'type=bind,"source=/srv/a,b; $(reboot)",target=/old,readonly' in shlex.split(command)


def test_no_command_copies_two_volumes_into_one():
    assert format_commands("s", [refusal_with("a"), refusal_with("b")]) == []


def test_the_move_removes_a_constraint_that_the_file_has_dropped():
    before = BEFORE | {"backup": mounting("dumps", on="node.hostname == w2")}
    volumes = copy("uploads", "w1", "s_web.1"), copy("dumps", "w2", "s_backup.1")
    (text,) = texts(stacks.plan(JOINED, *volumes, before=before, homes={"s_web": {"w1"}, "s_backup": {"w2"}}))
    assert "--constraint-rm 'node.hostname == w2' s_backup && shoal volume move" in text


@pytest.mark.parametrize(("node", "count"), [("w2", 1), ("w1", 0)])
def test_no_flag_gives_a_new_service_the_volumes_of_two_nodes(node, count):
    found = join(BEFORE | {"archive": mounting("dumps", "uploads")}, backup_node=node, allow_empty=True)
    assert [text.endswith("shoal volume move s_backup w1") for text in texts(found)] == [True] * count
