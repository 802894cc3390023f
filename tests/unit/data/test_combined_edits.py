"""One edit does not hide a change of data behind a rename, a second service or a read-only mount."""

import pytest

from api.types.swarm import IMAGE_ID_LABEL
from tests.unit.data.stacks import Swarm, at, copy, stack_of

MOVE = {"shoal.volumes": "move"}
BUILT = {IMAGE_ID_LABEL: "sha256:1"}


def make_service(*mounts, **keys):
    """Each mount is `SOURCE:TARGET` or `SOURCE:TARGET:ro`."""
    parts = [mount.split(":") for mount in mounts]
    volumes = [at(source, target)["volumes"][0] | {"read_only": bool(mode)} for source, target, *mode in parts]
    return at("unused", **keys) | {"volumes": volumes}


def find_refused_places(*files, filled=("data",), empty=(), is_rollback=False):
    """Deploy all files but the last one with consent, and return the places for which the last one needs a flag."""
    swarm = Swarm()
    copies = [copy(name, "w1", empty=name not in filled) for name in (*filled, *empty)]
    for file in files[:-1]:
        swarm.deploy(file, *copies, allow_empty=True)
    stack = stack_of(files[-1])
    stack.is_rollback = is_rollback
    return [refusal.place for refusal in swarm.admit(stack, *copies).plan.refusals]


DATABASE = {"db": make_service("data:/db/data")}
BACKUP_TOOL = {"tool": make_service("data:/source", image="tool")}


@pytest.mark.parametrize("first", [DATABASE, DATABASE | BACKUP_TOOL], ids=["gets it", "keeps it"])
@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("target", ["/db/data", "/other"])
def test_a_service_does_not_start_empty_because_another_one_has_its_volume(first, name, target):
    second = {name: make_service(f"new:{target}")} | BACKUP_TOOL
    assert find_refused_places(first, second) == ["new"]
    assert find_refused_places(first, second, filled=["data", "new"]) == (["data"] if target == "/other" else [])


def test_a_service_may_stop_sharing_a_volume_and_share_it_again():
    shared, separate = DATABASE | BACKUP_TOOL, DATABASE | {"tool": make_service(image="tool")}
    assert find_refused_places(shared, separate) == ["data"], "another program at another path does not serve the data"
    shared = DATABASE | {"tool": make_service("data:/db/data", image="tool")}
    assert find_refused_places(shared, separate) == []
    assert find_refused_places(shared, separate, shared) == []


def test_a_path_is_not_dropped_for_the_volume_of_another_service():
    web = {"web": make_service("uploads:/uploads", image="web")}
    replaced, added = make_service("uploads:/files"), make_service("data:/db/data", "uploads:/files")
    assert find_refused_places(DATABASE | web, {"db": replaced} | web, filled=["data", "uploads"]) == ["data"]
    assert find_refused_places(DATABASE | web, {"db": added} | web, filled=["data", "uploads"]) == []


@pytest.mark.parametrize(
    "older",
    [{"pg": make_service("old:/db/data", "data:/files")}, {"pg": make_service("old:/db/data")} | BACKUP_TOOL],
    ids=["at another path", "in another service"],
)
def test_the_rollback_of_a_rename_does_not_return_to_older_data_while_the_newer_stays_mounted(older):
    assert find_refused_places(older, DATABASE, older, filled=["old", "data"], is_rollback=True) == ["old"]


def test_the_rollback_of_a_rename_does_not_hide_files():
    older, newer = {"pg": make_service("data:/db", "inner:/db/data")}, {"db": make_service("data:/db")}
    files = older, newer, older
    assert find_refused_places(*files, filled=["data", "data/data"], empty=["inner"], is_rollback=True) == ["inner"]
    assert find_refused_places(*files, filled=["data", "data/data", "inner"], is_rollback=True) == ["inner"]
    assert find_refused_places(*files, filled=["data", "inner"], is_rollback=True) == []


@pytest.mark.parametrize("mounts", [["data:/db/data"], ["data:/db/data:ro", "logs:/logs"]])
def test_a_rename_may_be_rolled_back_if_the_path_keeps_its_data(mounts):
    older = {"pg": make_service(*mounts)}
    assert find_refused_places(older, DATABASE, older, empty=["logs"], is_rollback=True) == []


@pytest.mark.parametrize(("constraint", "refused"), [("", ["data"]), ("node.hostname==w1", [])])
def test_a_second_replica_needs_the_node_of_a_volume_that_has_become_read_only(constraint, refused):
    logs = {"shoal.disposable": "/logs"}
    second = make_service("data:/db/data:ro", "logs:/logs", replicas=2, on=constraint, labels=logs)
    assert find_refused_places(DATABASE, {"db": second}) == refused


@pytest.mark.parametrize("mounts", [["new:/db:ro"], ["new:/db/data/18:ro"], ["new:/db", "data:/old"]])
def test_an_empty_volume_does_not_replace_the_data_from_a_level_above_or_below(mounts):
    second = {"db": make_service(*mounts)}
    is_below = mounts == ["new:/db/data/18:ro"]
    assert find_refused_places(DATABASE, second) == (["data"] if is_below else ["new"])
    assert find_refused_places(DATABASE, second, filled=["data", "new"]) == (["data"] if is_below else [])


@pytest.mark.parametrize("labels", [{}, MOVE], ids=["no label", "move"])
@pytest.mark.parametrize("name", ["db", "pg"])
@pytest.mark.parametrize("target", ["/db/data", "/other"])
@pytest.mark.parametrize(
    "tool",
    [
        make_service("data:/db/data", image="tool"),
        make_service("data:/source", command=["dump"]),
        make_service("data:/db/data", command=["dump"]),
    ],
    ids=["same path", "same image", "same image and path"],
)
def test_a_tool_does_not_take_over_the_data_of_a_database(tool, target, name, labels):
    first = {"db": make_service("data:/db/data", labels=labels)}
    emptied, kept = (make_service(mount, labels=labels) for mount in (f"new:{target}", "data:/db/data"))
    assert "new" in find_refused_places(first, {name: emptied, "tool": tool})
    assert find_refused_places(first, {name: kept, "tool": tool}) == []


def test_a_database_may_be_renamed_while_a_second_one_is_added():
    renamed = make_service("data:/db/data", labels=MOVE)
    assert find_refused_places({"db": renamed}, {"pg": renamed, "analytics": make_service("new:/db/data")}) == []


@pytest.mark.parametrize(("labels", "refused"), [(BUILT, []), (BUILT | MOVE, ["new"])])
def test_a_build_may_pass_data_without_a_label_to_another_one_and_get_an_empty_volume(labels, refused):
    first = {"web": make_service("data:/uploads", labels=labels)}
    media = {"media": make_service("data:/uploads", command=["media"], labels=labels)}
    assert find_refused_places(first, media | {"web": make_service("new:/cache", labels=labels)}) == refused
    assert find_refused_places(first, media | {"web": make_service(labels=BUILT)}) == []


@pytest.mark.parametrize("target", ["/db/data", "/other"])
@pytest.mark.parametrize(
    "owner",
    [make_service("new:/db/data"), make_service("data:/src:ro", "new:/archive", image="tool")],
    ids=["second database", "backup tool"],
)
def test_only_a_job_fills_a_volume_for_another_service(owner, target):
    second = {"db": make_service(f"new:{target}")}
    job = owner | {"deploy": {"mode": "replicated-job"}}
    refused = ["data" if target == "/other" else "new"]
    assert find_refused_places(DATABASE | {"other": owner}, second, filled=["data", "new"]) == refused
    assert find_refused_places(DATABASE | {"other": job}, second, filled=["data", "new"]) == (
        ["data"] if target == "/other" else []
    )
    scheduled = owner | {"deploy": {"mode": "replicated-job", "labels": {"shoal.schedule": "@daily"}}}
    assert find_refused_places(DATABASE | {"other": scheduled}, second, filled=["data", "new"]) == refused


@pytest.mark.parametrize(
    ("command", "labels", "target", "refused"),
    [
        ("mail", BUILT, "/spool", []),
        ("mail", {}, "/spool", ["new"]),
        ("index", BUILT, "/spool", ["new"]),
        ("mail", BUILT | MOVE, "/spool", ["new"]),
        ("mail", BUILT, "/index", ["new"]),
    ],
)
def test_a_build_with_another_command_volume_and_path_is_no_rename(command, labels, target, refused):
    first = {"indexer": make_service("data:/index", command=["index"], labels=labels)}
    second = {"mailer": make_service(f"new:{target}", command=[command], labels=labels)}
    assert find_refused_places(first, second) == refused


def test_the_path_of_a_removed_service_does_not_excuse_an_empty_volume():
    assert find_refused_places(DATABASE | BACKUP_TOOL, {"db": make_service("new:/source")}) == ["new"]
    assert find_refused_places(DATABASE | BACKUP_TOOL, {"db": make_service("data:/db/data", "new:/source")}) == []


def test_the_volume_of_another_service_does_not_replace_the_data_as_a_read_only_mount():
    web = {"web": make_service("uploads:/uploads", image="web")}
    replaced, added = make_service("uploads:/db:ro"), make_service("uploads:/db:ro", "data:/db/data")
    assert find_refused_places(DATABASE | web, {"db": replaced} | web, filled=["data", "uploads"]) == ["uploads"]
    assert find_refused_places(DATABASE | web, {"db": added} | web, filled=["data", "uploads"]) == []


@pytest.mark.parametrize(("nodes", "is_refused"), [(["w1"], True), (["w1", "w2"], False)])
def test_a_move_does_not_leave_a_directory_behind_that_has_become_read_only(nodes, is_refused):
    swarm = Swarm()
    swarm.deploy({"db": make_service("/srv/a:/a")})
    moved = make_service("/srv/a:/a:ro", "logs:/logs", labels=MOVE, on="node.hostname==w2")
    plan = swarm.admit(stack_of({"db": moved}), *(copy("/srv/a", node) for node in nodes)).plan
    assert bool(plan.refusals) == is_refused


def test_a_new_service_may_take_the_former_name_of_a_renamed_one():
    renamed = {"pg": DATABASE["db"]}
    assert find_refused_places(DATABASE, renamed, renamed | {"db": make_service("new:/db/data")}) == []


@pytest.mark.parametrize("first", [BACKUP_TOOL | DATABASE, DATABASE | BACKUP_TOOL])
def test_a_renamed_service_keeps_its_path_whichever_service_has_recorded_a_shared_volume_first(first):
    assert find_refused_places(first, {"pg": make_service("data:/db", "new:/db/data")} | BACKUP_TOOL) == ["new"]
    assert find_refused_places(first, {"pg": make_service("data:/db/data", "new:/logs")} | BACKUP_TOOL) == []


@pytest.mark.parametrize("name", ["db", "pg"])
def test_a_path_keeps_its_record_while_it_has_no_mount(name):
    files = DATABASE, {"db": make_service()}, {"db": make_service()}
    kept, changed = {name: DATABASE["db"]}, {name: make_service("new:/db/data")}
    assert find_refused_places(*files, changed) == ["new"]
    assert find_refused_places(*files, changed, kept, filled=["data", "new"]) == ["data"]
    assert find_refused_places(*files, changed, filled=[]) == []
    assert find_refused_places(*files, kept) == []
    assert find_refused_places(*files, {name: make_service("new:/logs")}) == []


def test_a_renamed_service_does_not_continue_one_that_has_stopped_sharing_its_volume():
    swarm, tool = Swarm(), {"tool": make_service(image="tool")}
    swarm.deploy(BACKUP_TOOL | DATABASE)
    swarm.deploy(tool | DATABASE)
    assert swarm.deploy(tool | {"web": DATABASE["db"]}, copy("data", "w1")).replaces == {"s_web": "s_db"}
