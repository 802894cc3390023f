"""A project's directory without files becomes a volume of the stack, and stays one."""

import subprocess

import pytest

from api.types.labels import CREATE_SUBPATH_LABEL, OWNER_LABEL
from api.types.readiness import ComposeContainers
from cli.swarm.deploy.model import Copy, PathState, ProjectPaths, Workstation, mounts_of
from cli.swarm.deploy.translate.projectpaths import is_tracked_text, state_of
from cli.swarm.deploy.translate.stack import translate
from manager.controlapi.validate import service_spec

DATA = "s_data-3a6eb0"
FILLED = {"data": PathState.FILLED}
NO_CONTAINERS = ComposeContainers()


class Deployment:
    """`services`: the mounts of each, in the short syntax. `states`: of the paths that are not missing."""

    def __init__(
        self,
        services,
        states=None,
        *,
        after=None,
        volumes=(),
        compose=NO_CONTAINERS,
        home="/p",
        users=(),
        tracked=(),
        **flags,
    ):
        def state_of(path):
            return (states or {}).get(path.removeprefix(f"{home}/"), PathState.MISSING)

        paths = ProjectPaths(
            name_of=lambda path: path.removeprefix(f"{home}/"),
            state_of=state_of,
            is_tracked_text=lambda path: path.removeprefix(f"{home}/") in tracked,
            present=after.specs if after else {},
            list_volumes=lambda: volumes,
            find_compose_containers=lambda: compose,
        )
        workstation = Workstation(
            read=bytes,
            variable={}.get,
            is_project_path=lambda path: path.startswith(home),
            copy_of=lambda path: Copy(data=b"x", mode=0o644) if state_of(path) is PathState.FILLED else None,
            paths=paths,
            **{"is_manager": False} | flags,
        )
        entries = {
            name: {"image": "app", "volumes": [_bind(f"{home}/{text}") for text in texts.split()]}
            for name, texts in services.items()
        }
        for entry, user in zip(entries.values(), users, strict=False):
            entry["user"] = user
        stack, findings = translate("s", {"services": entries}, workstation)
        self.specs = {service.spec.name: service.spec for service in stack.services}
        for spec in self.specs.values():
            service_spec(spec)
        self.refusals = findings.data_loss + findings.unsupported
        self.notes = findings.notes
        self.lines = [line for service in stack.services for line in service.plan_lines]
        self.warnings = [text for service in stack.services for text in service.warnings]

    def mounts(self, service="db"):
        return {mount.target: _describe(mount) for mount in mounts_of(self.specs[f"s_{service}"])}


def _bind(text):
    source, target, *options = text.split(":")
    return {"type": "bind", "source": source, "target": target, "read_only": options == ["ro"], "bind": {}}


def _describe(mount):
    subpath = mount.volume_options.subpath if mount.volume_options else ""
    return (mount.source or mount.type) + (f"/{subpath}" if subpath else "") + (":ro" if mount.read_only else "")


DB = {"db": "data:/db"}


@pytest.mark.parametrize("state", [PathState.MISSING, PathState.EMPTY])
def test_a_directory_without_files_becomes_a_volume_that_starts_empty(state):
    first = Deployment(DB, {"data": state})
    assert (first.refusals, first.warnings, first.mounts()) == ([], [], {"/db": DATA})
    assert first.lines == [f"keep ./data in the volume {DATA}, which starts empty"]
    assert mounts_of(first.specs["s_db"])[0].volume_options.no_copy
    assert first.specs["s_db"].labels["shoal.volumes"] == "stay"


@pytest.mark.parametrize("flags", [{}, {"is_manager": True}, {"copies_writable": True}])
@pytest.mark.parametrize("states", [{}, FILLED])
def test_it_stays_that_volume_from_any_machine(flags, states):
    first = Deployment(DB)
    second = Deployment(DB, states, after=first, home="/other", compose=ComposeContainers(nodes=["w1"]), **flags)
    assert (second.specs, second.refusals, second.lines) == (first.specs, [], [])
    copy = "tar -c -C /other/data . | shoal run --user root --entrypoint tar s_db -- -x -C /db"
    command = f"shoal scale s_db=0 && {copy} && shoal scale s_db=1"
    assert [text.endswith(command) for text in second.warnings] == ([True] if states else [])


def test_a_stack_that_was_removed_finds_its_volume_again():
    again = Deployment(DB, volumes={DATA}, is_manager=True)
    assert again.lines == [f"keep ./data in the volume {DATA}, which exists"]


def test_services_share_a_directory_and_those_within_it():
    first = Deployment(DB | {"web": "data/up:/up", "backup": "data:/all:ro"})
    assert [first.mounts("web"), first.mounts("backup")] == [{"/up": f"{DATA}/up"}, {"/all": f"{DATA}:ro"}]
    assert CREATE_SUBPATH_LABEL in mounts_of(first.specs["s_web"])[0].volume_options.labels


@pytest.mark.parametrize(("mount", "outer"), [("data:/all:ro", "tmpfs:ro"), ("data:/all", DATA)])
def test_an_outer_directory_shows_the_volumes_within_it(mount, outer):
    inner = {"db": "data/db:/db"}
    first = Deployment(inner)
    second = Deployment(inner | {"backup": mount}, after=first)
    assert second.specs["s_db"] == first.specs["s_db"]
    volume = first.mounts()["/db"] + (":ro" if mount.endswith(":ro") else "")
    assert (second.mounts("backup"), second.notes) == ({"/all": outer, "/all/db": volume}, [])


@pytest.mark.parametrize("mount", ["data:/all:ro", "data:/all"])
def test_an_outer_directory_keeps_the_volume_of_a_service_that_the_file_lacks_now(mount):
    inner = {"db": "data/db:/db"}
    both = Deployment(inner | {"backup": mount}, after=Deployment(inner))
    assert Deployment({"backup": mount}, after=both).mounts("backup") == both.mounts("backup")


def test_an_outer_directory_is_not_copied_without_the_volume_within_it():
    inner = {"db": "data/db:/db"}
    second = Deployment(inner | {"backup": "data:/all:ro"}, FILLED, after=Deployment(inner), copies_writable=True)
    assert "cannot be copied" in second.refusals[0]


@pytest.mark.parametrize("mount", ["data:/src", "data:/src:ro", "data/db:/src"])
def test_a_bind_mount_of_a_service_that_the_file_lacks_keeps_the_refusal(mount):
    first = Deployment(DB, is_manager=True)
    assert "s_db may have files there" in Deployment({"backup": mount}, after=first, home="/other").refusals[0]
    assert Deployment({"backup": "dumps:/dumps"}, after=first, home="/other").refusals == []


def test_a_missing_read_only_path_is_still_left_out_on_request():
    assert Deployment({"db": "static:/static:ro"}, drops_unsupported=True).mounts() == {}


def test_another_directory_in_its_place_is_left_to_the_checks_of_data():
    second = Deployment({"db": "pg:/db"}, after=Deployment(DB))
    assert second.refusals == []
    assert second.lines == [f"keep ./pg in the volume {second.mounts()['/db']}, which starts empty"]
    copied = Deployment({"db": "pg:/db"}, after=Deployment(DB), volumes={second.mounts()["/db"]})
    assert copied.lines[0].endswith("which exists")


@pytest.mark.parametrize(("states", "count"), [({}, 1), ({"data/db": PathState.EMPTY}, 0)])
def test_a_read_only_bind_mount_needs_the_mount_point_of_a_volume_within_it(states, count):
    inner = {"db": "data/db:/db"}
    second = Deployment(inner | {"backup": "data:/all:ro"}, FILLED | states, after=Deployment(inner), is_manager=True)
    assert ["create the empty directory /p/data/db" in text for text in second.refusals] == [True] * count


def test_similar_paths_get_different_volumes():
    assert len(set(Deployment({"db": "a/b:/1 a-b:/2 ../a/b:/3"}).mounts().values())) == 3


def test_configuration_is_copied_beside_such_a_volume():
    first = Deployment({"db": "data:/db conf:/conf"}, {"conf": PathState.FILLED}, copies_writable=True)
    assert (first.refusals, first.mounts()) == ([], {"/db": DATA})
    assert first.specs["s_db"].task_template.container_spec.configs[0].file.name == "/conf"


def test_a_bind_mount_on_the_manager_stays_one():
    first = Deployment(DB, is_manager=True)
    assert first.mounts() == {"/db": "/p/data"}
    assert Deployment(DB, after=first, volumes={DATA}, is_manager=True).specs == first.specs
    remote = Deployment(DB | {"web": "data/up:/up"}, after=first)
    assert [text.partition(", but ")[2] for text in remote.refusals] == [
        "the running service has files there",
        "the running service s_db has files in ./data",
    ]


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        ({"states": FILLED}, "is mounted without :ro"),
        ({"compose": ComposeContainers(nodes=["w1"])}, "is missing, but its data may be on w1"),
        ({"compose": None}, "is missing, but the manager needs an upgrade"),
        ({"after": Deployment({"db": ""})}, "is missing, but only a new service"),
    ],
)
def test_a_refusal_gives_its_reason(facts, reason):
    (text,) = Deployment(DB, **facts).refusals
    assert reason in text


def test_a_node_that_is_down_does_not_stop_the_deployment():
    first = Deployment(DB, compose=ComposeContainers(silent=["w2"]))
    assert first.refusals == []
    assert "w2 did not respond" in first.warnings[0]


def test_a_missing_read_only_path_is_an_empty_directory_unless_the_service_has_files_there():
    file = {"db": "data:/conf:ro"}
    empty = Deployment(file)
    assert (empty.mounts(), empty.refusals) == ({"/conf": "tmpfs:ro"}, [])
    assert "gets an empty directory" in empty.notes[0]
    assert Deployment(file, after=empty, is_manager=True).specs == empty.specs
    copied = Deployment(file, FILLED, after=empty)
    assert (copied.mounts(), copied.refusals) == ({}, [])
    assert "the running service has files there" in Deployment(file, after=copied).refusals[0]


def test_only_a_directory_without_data_counts_as_empty(tmp_path):
    (tmp_path / "kept/below").mkdir(parents=True)
    (tmp_path / "kept/below/.gitkeep").touch()
    (tmp_path / "wiki").mkdir()
    (tmp_path / "wiki/README.md").write_text("x" * 5000)
    (tmp_path / "link").symlink_to("/mnt/not-mounted")
    (tmp_path / "file").touch()
    states = {name: state_of(f"{tmp_path}/{name}").name for name in ("kept", "wiki", "link/db", "file", "no/db")}
    assert states == {"kept": "EMPTY", "wiki": "FILLED", "link/db": "OTHER", "file": "EMPTY_FILE", "no/db": "MISSING"}


@pytest.mark.parametrize(
    ("users", "owner"),
    [(["70"], "70:0"), (["70", "70:5"], "70:5"), (["70", "71"], None), (["70", "www"], None), (["4294967296"], None)],
)
def test_a_new_volume_belongs_to_the_user_on_which_its_services_agree(users, owner):
    services = DB | {"web": "data/up:/up"}
    first = Deployment(services, users=users)
    assert {mounts_of(spec)[0].volume_options.labels.get(OWNER_LABEL) for spec in first.specs.values()} == {owner}
    assert mounts_of(Deployment(services, users=["9"], after=first).specs["s_db"]) == mounts_of(first.specs["s_db"])


def test_only_a_writable_path_that_was_copied_stays_a_copy():
    services = DB | {"web": "data:/data:ro"}
    first = Deployment(services, FILLED, copies_writable=True)
    assert Deployment(services, FILLED, after=first, writable_copies=["data"]).specs == first.specs
    assert Deployment(services, FILLED, after=first, writable_copies=["other"]).refusals
    assert Deployment(services, FILLED, writable_copies=["data"]).refusals, "no service has that copy"


def test_a_tracked_text_file_is_copied_from_another_machine_as_with_ro():
    services = {"web": "data:/app.conf", "other": "data:/app.conf:ro"}
    copied = Deployment(services, FILLED, tracked=["data"])
    assert copied.refusals == []
    assert copied.specs == Deployment(services | {"web": "data:/app.conf:ro"}, FILLED).specs
    (note,) = copied.notes
    assert "is a text file that git tracks, so it is copied as with :ro" in note
    assert Deployment(services, FILLED).refusals

    on_manager = Deployment(services, FILLED, tracked=["data"], is_manager=True, home="/srv")
    assert on_manager.mounts("web") == {"/app.conf": "/srv/data"}
    assert Deployment(services, FILLED, tracked=["data"], after=on_manager).refusals, "it may have been written there"


def test_what_counts_as_a_tracked_text_file(tmp_path):
    contents = {"app.conf": b"a\xe9\n", "empty": b"", "app.db": b"SQLite format 3\0", "untracked": b"a", "conf/a": b"a"}
    (tmp_path / "conf").mkdir()
    for name, data in contents.items():
        (tmp_path / name).write_bytes(data)
    (tmp_path / "link").symlink_to("untracked")
    assert not is_tracked_text(str(tmp_path / "app.conf")), "there is no repository"
    for words in (["init", "-q"], ["add", ".", ":!untracked"]):
        subprocess.run(["git", *words], cwd=tmp_path, check=True)
    names = [*contents, "conf", "link", "missing"]
    assert [name for name in names if is_tracked_text(str(tmp_path / name))] == ["app.conf", "conf/a"]
