"""What a value of a stack's certificate may choose when another client reads the project with real Compose."""

import os

import pytest
import yaml
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.stacks import StackHistory
from api.types.values import Field, Layout, Part, ServiceUses, Use, Value, ValuesView
from cli.swarm.deploy.model import Versioning, Workstation
from cli.swarm.deploy.options import FileOptions
from cli.swarm.deploy.translate.stack import translate
from cli.swarm.deploy.values.patch import Patch, Versions
from cli.swarm.deploy.values.reader import Reader
from cli.swarm.deploy.values.stored import Stored
from tests.support.deploy import docker_with_compose

LAYOUT = Layout(files=["compose.yaml"], variable_files=[".env"])
ADMIN, OTHER, AUTHOR = "", "ci", "dev"


@pytest.fixture(scope="module")
def path():
    with docker_with_compose() as directory:
        yield f"{directory}:{os.environ['PATH']}"


@pytest.fixture
def read(path, tmp_path, monkeypatch):
    """Returns the spec of `web`, as a deployment has it before the build."""
    monkeypatch.setenv("PATH", path)
    monkeypatch.chdir(tmp_path)

    def run(web, data, client, *, top=None, present=(), layout=LAYOUT, more=()):
        document = {"services": {"web": {"image": "busybox"} | web}} | (top or {})
        (tmp_path / "compose.yaml").write_text(yaml.safe_dump(document))
        values = [Value(file=".env", name="X", data=data, certificate=AUTHOR), *more]
        files = sorted({value.file for value in values if value.name})
        stored = Stored(ValuesView(layout=layout, env_files=files, values=values, certificate=client))
        args = FileOptions()
        reader = Reader("shop", {"PATH": path, "OWN_TOKEN": "mine"}, stored, StackHistory(), args)
        project = reader.project
        workstation = Workstation(
            read=project.read,
            variable=project.get_variable,
            is_project_path=project.is_project_path,
            copy_of=lambda path: None,
            is_manager=False,
            versioning=Versioning(key=b"key"),
        )
        stack, _ = translate("shop", reader.config, workstation)
        reader.find_uses(stack, workstation, StackHistory(present=list(present)))
        return stack.services[0].spec

    return run


@pytest.mark.parametrize(
    ("web", "top"),
    [
        ({"env_file": "${X}"}, None),
        ({"volumes": ["${X}:/data:ro"]}, None),
        ({"volumes": ["${OTHER:-${X}}:/data"]}, None),
        ({"build": "${X}"}, None),
        ({"extends": {"file": "${X}", "service": "web"}}, None),
        ({"environment": ["${X}"]}, None),
        ({"security_opt": ["seccomp=${X}"]}, None),
        ({"secrets": ["s"]}, {"secrets": {"s": {"file": "${X}"}}}),
        ({"secrets": ["s"]}, {"secrets": {"s": {"environment": "${X}"}}}),
        ({}, {"include": ["${X}"]}),
    ],
    ids=str,
)
def test_it_chooses_no_local_file_for_any_other_client(read, web, top):
    for client in (ADMIN, OTHER):
        with pytest.raises(InvalidArgument, match="X was stored with the certificate dev"):
            read(web, b"OWN_TOKEN", client, top=top)


@pytest.mark.parametrize(
    ("web", "data"),
    [
        ({"privileged": "${X}"}, b"true"),
        ({"cap_add": ["${X:+SYS_ADMIN}"]}, b"1"),
        ({"network_mode": "${X:-host}"}, None),
        ({"image": "app:${X}"}, b"5000/other"),
        ({"image": "${PREFIX:-}${X}"}, b"other"),
        ({"image": "registry:${X}/app"}, b"5000"),
        ({"environment": ["X"], "sysctls": {"net.core.somaxconn": "1"}}, b"1"),
        ({"deploy": {"labels": {"shoal.run.pid": "${X}"}}}, b"host"),
        ({"environment": {"LD_PRELOAD": "${X}"}, "cap_add": ["SYS_ADMIN"]}, b"/tmp/x"),
        ({"deploy": {"labels": {"traefik.http.routers.a.rule": "Host(`${X}`)"}}}, b"shop.test"),
        ({"labels": {"com.docker.compose.image": "${X}"}}, b"sha256:other"),
        ({"env_file": ".env", "volumes": ["/srv:/srv"]}, b"1"),
    ],
    ids=str,
)
def test_it_chooses_no_privilege_for_an_administrator(read, web, data):
    with pytest.raises(InvalidArgument, match="X was stored with the certificate dev"):
        read(web, data, ADMIN)
    read(web, data, OTHER)  # the managers check that client's grants


@pytest.mark.parametrize(
    ("label", "text", "data"),
    [
        ("shoal.backup.command", "dump ${X:+--all}", b"1"),
        ("shoal.backup.command", "dump ${Y:-${X}}", b"other"),
        ("shoal.http.allow", "${X:+10.0.0.0/8}", None),
    ],
)
def test_it_changes_no_label_of_shoal_for_an_administrator(read, label, text, data):
    labels = {"shoal.http.host": "a.test", label: text}
    web = {"cap_add": ["SYS_ADMIN"], "deploy": {"labels": labels}}
    live = read(web, b"" if data else b"1", AUTHOR)
    with pytest.raises(InvalidArgument, match=f"chooses services.web.deploy.labels.{label}"):
        read(web, data, ADMIN, present=[live])
    live = read(web, data, AUTHOR)
    assert read(web, data, ADMIN, present=[live]) == live


def test_it_neither_changes_nor_unsets_a_variable_of_a_service_that_reaches_beyond_the_stack(read):
    web, top = {"env_file": ".env", "volumes": ["other:/data"]}, {"volumes": {"other": {"external": True}}}
    live = read(web, b"1", AUTHOR, top=top)
    read(web, b"1", ADMIN, top=top, present=[live])
    for data in (b"2", None):
        with pytest.raises(InvalidArgument, match="X was stored with the certificate dev"):
            read(web, data, ADMIN, top=top, present=[live])


def test_ordinary_uses_and_what_already_runs_need_no_confirmation(read):
    labels = {"shoal.http.maintenance": "${X}", "team": "${X}"}
    ordinary = {"image": "app:${X}", "environment": ["X"], "deploy": {"replicas": "${X}", "labels": labels}}
    assert read(ordinary, b"1", ADMIN).mode.replicated.replicas == 1
    routed = {"deploy": {"labels": {"shoal.http.host": "${X}"}}}
    live = read(routed, b"a.test", AUTHOR)
    assert read(routed, b"a.test", ADMIN, present=[live]) == live
    with pytest.raises(InvalidArgument, match=r"chooses services\.web\.deploy\.labels\.shoal\.http\.host"):
        read(routed, b"b.test", ADMIN, present=[live])


def test_a_stored_file_replaces_neither_a_compose_file_nor_a_profile_and_sets_nothing_for_compose(read, tmp_path):
    (tmp_path / "seccomp.json").write_text("local")
    more = [
        Value(file="seccomp.json", data=b"stored", certificate=AUTHOR),
        Value(file="compose.yaml", name="services", data=b"x", certificate=AUTHOR),
        Value(file=".env", name="COMPOSE_PROFILES", data=b"debug", certificate=AUTHOR),
    ]
    web = {"security_opt": ["seccomp=seccomp.json"], "environment": {"PROFILES": "${COMPOSE_PROFILES:-none}"}}
    container = read(web, b"1", OTHER, more=more).task_template.container_spec
    assert (container.privileges.seccomp.profile, container.env) == (b"local", ["PROFILES=none"])


def test_an_administrator_confirms_the_files_that_a_certificate_has_recorded(read):
    read({}, b"1", ADMIN, layout=replace(LAYOUT, certificate=AUTHOR))
    with pytest.raises(InvalidArgument, match=r"shoal env import --stack shop -f compose\.yaml --profile debug"):
        read({}, b"1", ADMIN, layout=replace(LAYOUT, profiles=["debug"], certificate=AUTHOR))
    with pytest.raises(InvalidArgument, match=r"--env-file \.env\.production"):
        read({}, b"1", ADMIN, layout=replace(LAYOUT, variable_files=[".env.production"], certificate=AUTHOR))
    with pytest.raises(InvalidArgument, match="inside the project"):
        read({}, b"1", ADMIN, layout=replace(LAYOUT, files=["../compose.yaml"]))


@pytest.mark.parametrize(("use_author", "value_author"), [(AUTHOR, ADMIN), (ADMIN, AUTHOR), (ADMIN, ADMIN)])
def test_an_administrators_patch_obeys_neither_its_use_nor_its_value(read, use_author, value_author):
    spec = read({"privileged": True, "environment": {"PRELOAD": "none"}}, b"1", OTHER)
    use = Use(field=Field.ENV, key="PRELOAD", parts=[Part(name="X")], certificate=use_author)
    value = Value(file=".env", name="X", data=b"/tmp/x", certificate=value_author)
    stored = Stored(ValuesView(layout=LAYOUT, values=[value], uses={spec.name: ServiceUses(fields=[use])}))
    patch = Patch(
        [spec], [value.key], stored, Versions(stack="shop", versioning=Versioning(), specs={}, ids={}), [spec]
    )
    assert (patch.specs == [spec]) == bool(patch.unapplied) == (AUTHOR in (use_author, value_author))


def test_a_record_of_the_default_file_does_not_drop_an_administrators_other_file(read, tmp_path):
    layout = replace(LAYOUT, certificate=AUTHOR)
    (tmp_path / "compose.override.yaml").write_text("services: {web: {user: dev}}")
    assert not read({}, b"1", ADMIN, layout=layout).task_template.container_spec.user
    (tmp_path / ".env").write_text("COMPOSE_FILE=compose.yaml:prod.yaml\n")
    with pytest.raises(InvalidArgument, match="the certificate dev has chosen the files"):
        read({}, b"1", ADMIN, layout=layout)
