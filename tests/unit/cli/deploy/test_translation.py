"""From the output of `docker compose config` to specs."""

from typing import Any

import pytest

from api.errors import InvalidArgument
from api.rules.specs import templates
from api.types.swarm import DIRECTORY, ServiceSpec
from cli.swarm.deploy.model import Copy, Stack, Workstation
from cli.swarm.deploy.notes import group_notes
from cli.swarm.deploy.selection import select_services, with_dependencies
from cli.swarm.deploy.translate.document import Findings
from cli.swarm.deploy.translate.stack import translate
from manager.controlapi.validate import service_spec

FILES = {"/p/public": (b"a", 0o644), "/p/private": (b"b", 0o600), "/p/other": (b"c", 0o644), "/p/empty": (b"", 0o644)}
FILES["/p/conf"] = (b"archive", DIRECTORY)


def stack_of(
    services: dict[str, Any], *, is_manager: bool = True, bound: str = "", copies_writable: bool = False, **top: Any
) -> tuple[Stack, Findings]:
    workstation = Workstation(
        read=lambda path: FILES[path][0],
        variable={"TOKEN": "t"}.get,
        is_project_path=lambda path: path.startswith("/p/"),
        copy_of=lambda path: Copy(data=FILES[path][0], mode=FILES[path][1], uid=999, gid=70) if path in FILES else None,
        bound=frozenset([bound]),
        is_manager=is_manager,
        copies_writable=copies_writable,
    )
    services = {name: {"image": "app", **keys} for name, keys in services.items()}
    stack, findings = translate("s", {"services": services, **top}, workstation)
    for service in stack.services:
        service_spec(service.spec)  # a manager accepts it
    return stack, findings


def spec_of(**keys: Any) -> ServiceSpec:
    stack, findings = stack_of({"a": keys})
    assert findings.unsupported == []
    return stack.services[0].spec


def test_dependencies_give_the_order_the_label_and_jobs() -> None:
    done, healthy = {"condition": "service_completed_successfully"}, {"condition": "service_healthy"}
    stack, _ = stack_of(
        {
            "web": {"depends_on": {"db.init": done, "db": healthy, "disabled": {"required": False}}},
            "db.init": {"depends_on": {"db": healthy}},
            "db": {},
        }
    )
    db, init, web = (service.spec for service in stack.services)
    assert (db.name, init.name, web.labels["shoal.after"]) == ("s_db", "s_db-init", "db,db-init:completed")
    assert (init.mode.name, init.task_template.restart_policy.condition) == ("replicated-job", "none")  # type: ignore[union-attr]
    with pytest.raises(InvalidArgument, match="cycle"):
        stack_of({"a": {"depends_on": {"b": healthy}}, "b": {"depends_on": {"a": healthy}}})


@pytest.mark.parametrize(
    ("restart", "expected"),
    [(None, ("any", 0)), ("no", ("none", 0)), ("unless-stopped", ("any", 0)), ("on-failure:3", ("on-failure", 3))],
)
def test_the_restart_key_becomes_a_restart_policy(restart: str | None, expected: tuple[str, int]) -> None:
    policy = spec_of(restart=restart).task_template.restart_policy
    assert policy is not None
    assert (policy.condition, policy.max_attempts) == expected


def test_compose_keys_for_docker_run_options_are_translated() -> None:
    spec = spec_of(
        devices=[{"source": "/dev/a", "target": "/dev/b", "permissions": "r"}, "/dev/c"],
        privileged=True,
        mem_limit="67108864",
        memswap_limit="-1",
        cpus=0.5,
        security_opt=["no-new-privileges:true", "seccomp:unconfined", "label:disable", "apparmor:own"],
        extra_hosts=["one=1.2.3.4", "six=::1"],
        ulimits={"nproc": 5, "nofile": {"soft": 1, "hard": 2}},
        tmpfs=["/run:size=1m,mode=700,exec"],
        entrypoint=[],
        command=["sh", "-c", "true"],
    )
    assert {name: value for name, value in spec.labels.items() if name.startswith("shoal.")} == {
        "shoal.run.devices": "/dev/a:/dev/b:r,/dev/c",
        "shoal.run.privileged": "true",
        "shoal.run.memory-swap": "-1",
        "shoal.run.security-opt": "apparmor=own",
    }
    container, resources = spec.task_template.container_spec, spec.task_template.resources
    assert resources is not None
    assert resources.limits is not None
    assert (resources.limits.memory_bytes, resources.limits.nano_cpus) == (64 << 20, 500_000_000)
    assert container.privileges is not None
    assert container.privileges.no_new_privileges
    assert container.hosts == ["1.2.3.4 one", "::1 six"]
    assert [(ulimit.name, ulimit.soft, ulimit.hard) for ulimit in container.ulimits] == [
        ("nofile", 1, 2),
        ("nproc", 5, 5),
    ]
    tmpfs = container.mounts[0].tmpfs_options
    assert tmpfs is not None
    assert (tmpfs.size_bytes, tmpfs.mode, tmpfs.options) == (1 << 20, 0o700, [["exec"]])
    assert (container.command, container.args) == (["sh", "-c", "true"], [])


@pytest.mark.parametrize("value", ["{{ title }}", "{{", "{{{a}}}", '{"a":{"b":1}}', "{{.Name}} {{end}}"])
def test_literal_braces_reach_the_application_unexpanded(value: str) -> None:
    container = spec_of(environment={"A": value, "SLOT": "{{.Task.Slot}}", "UNSET": None}).task_template.container_spec
    assert templates.expand_container(container, templates.make_context(labels={}, slot=2)).env == [
        f"A={value}",
        "SLOT=2",
    ]


def test_a_port_on_one_address_is_not_opened_on_others() -> None:
    ports = [{"target": 80, "published": "81", "host_ip": address} for address in ("127.0.0.1", "::1")]
    spec = spec_of(ports=ports)
    assert spec.labels["shoal.publish.81"] == "127.0.0.1,::1"
    stack, findings = stack_of({"a": {"ports": [{"target": 80, "host_ip": "127.0.0.1"}]}})
    assert not stack.services[0].spec.on_mesh
    assert "needs a published port number" in findings.unsupported[0]


def test_tasks_overlap_only_where_that_is_safe() -> None:
    port, volume = [{"target": 80}], [{"type": "volume", "source": "v", "target": "/v"}]
    specs = [spec_of(ports=port), spec_of(), spec_of(ports=port, volumes=volume)]
    assert [spec.update_config and spec.update_config.order for spec in specs] == ["start-first", *["stop-first"] * 2]
    assert [spec.labels.get("shoal.volumes") for spec in specs] == [None, None, "stay"]
    site = spec_of(labels={"shoal.http.host": "example.test", "shoal.http.port": "80"})
    assert site.update_config is not None
    assert site.update_config.order == "start-first"


def bind(source: str, *, read_only: bool) -> dict[str, Any]:
    return {"type": "bind", "source": source, "target": f"/t{source}", "read_only": read_only, "bind": {}}


def test_mounts_of_project_paths_are_translated() -> None:
    copied = [bind("/p/public", read_only=True), bind("/p/private", read_only=True), bind("/etc", read_only=False)]
    stack, findings = stack_of({"a": {"volumes": copied}}, is_manager=False)
    assert [(file.kind, file.spec.data) for file in stack.files] == [("config", b"a"), ("secret", b"b")]
    assert [mount.source for mount in stack.services[0].spec.task_template.container_spec.mounts] == ["/etc"]
    assert (findings.unsupported, stack.services[0].project_paths) == ([], [])
    written = {"a": {"volumes": [bind("/p/public", read_only=False)]}}
    assert stack_of(written)[0].services[0].project_paths == ["/p/public"]
    assert "/p/public is on this machine" in stack_of(written, is_manager=False)[1].data_loss[0]


def test_the_name_of_a_secret_follows_its_data() -> None:
    def name(**declared: Any) -> str:
        stack, _ = stack_of(
            {"a": {"secrets": [{"source": "k", "mode": "0440"}]}}, secrets={"k": {"name": "s_k", **declared}}
        )
        (reference,) = stack.services[0].spec.task_template.container_spec.secrets
        assert reference.file is not None
        assert (reference.file.name, reference.file.mode) == ("/run/secrets/k", 0o440)
        return reference.secret_name

    assert name(file="/p/public") == name(file="/p/public") != name(file="/p/other")
    assert name(environment="TOKEN").startswith("s_k-")
    assert name(external=True) == "s_k"
    with pytest.raises(InvalidArgument, match=r"secrets\.k\.environment: the variable ABSENT is not set"):
        name(environment="ABSENT")
    with pytest.raises(InvalidArgument, match=r"secrets\.k: it is empty"):
        name(file="/p/empty")


def test_no_key_is_dropped_silently() -> None:
    keys = {
        "x-mine": 1,
        "future": True,
        "volumes_from": ["b:ro"],
        "develop": {"watch": []},
        "healthcheck": {"test": ["NONE"], "future": 1},
        "networks": {"n": {"ipv4_address": "10.0.0.9", "priority": 5}},
    }
    _, findings = stack_of(
        {"a": keys}, networks={"n": {"name": "s_n", "driver": "bridge", "future": 1}}, models={"m": {}}
    )
    assert sorted(finding.partition(":")[0] for finding in findings.unsupported) == [
        "models",
        "networks.n.future",
        "services.a.future",
        "services.a.healthcheck.future",
        "services.a.networks.n.ipv4_address",
        "services.a.networks.n.priority",
        "services.a.volumes_from",
    ]
    assert [note.partition(":")[0] for note in findings.notes] == ["services.a.develop"]


def test_other_names_of_a_service_become_aliases() -> None:
    db = {"container_name": "pg", "networks": {"default": {"aliases": ["sql"]}}}
    stack, _ = stack_of({"db": db, "web": {"links": ["db:database"]}}, networks={"default": {"name": "s_default"}})
    (attachment,) = stack.services[0].spec.task_template.networks
    assert (attachment.target, attachment.aliases) == ("s_default", ["db", "pg", "database", "sql"])


def test_a_copied_file_keeps_its_mode_and_owner() -> None:
    (secret,) = spec_of(volumes=[bind("/p/private", read_only=True)]).task_template.container_spec.secrets
    assert secret.file is not None
    assert (secret.file.uid, secret.file.gid, secret.file.mode) == ("999", "70", 0o600)


def test_a_directory_is_copied_unless_it_has_to_stay_a_mount() -> None:
    def is_copied(services: dict[str, Any], **more: Any) -> bool:
        stack, _ = stack_of(services, **more)
        assert bool(stack.services[0].project_paths) != bool(stack.files)
        return bool(stack.files)

    reader = {"volumes": [bind("/p/conf", read_only=True)]}
    assert is_copied({"a": reader}, is_manager=False)
    assert not is_copied({"a": reader}, bound="/p/conf")
    assert not is_copied({"a": reader, "b": {"volumes": [bind("/p/conf/live", read_only=False)]}})
    assert not is_copied({"a": reader | {"tmpfs": ["/t/p/conf/cache"]}})


@pytest.mark.parametrize("keys", [{"volumes_from": ["b"]}, {"volumes": [{"type": "cluster", "target": "/v"}]}])
def test_a_writable_mount_cannot_be_ignored(keys: dict[str, Any]) -> None:
    _, findings = stack_of({"a": keys})
    assert (findings.unsupported, len(findings.data_loss)) == ([], 1)


def test_a_shared_network_namespace_is_refused_with_an_alternative() -> None:
    assert "Put both services on one network" in stack_of({"a": {"network_mode": "service:b"}})[1].unsupported[0]


@pytest.mark.parametrize(("url", "label"), [("http://a:5000/", "self"), ("http://localhost/a-b", None)])
def test_a_health_check_by_name_reaches_its_own_task(url: str, label: str | None) -> None:
    spec = spec_of(healthcheck={"test": ["CMD", "wget", url]}, networks={"n": None})
    assert spec.labels.get("shoal.dns") == label


def test_a_service_without_a_restart_policy_is_marked() -> None:
    job, policy = {"deploy": {"mode": "replicated-job"}}, {"deploy": {"restart_policy": {"condition": "any"}}}
    stack, _ = stack_of({"a": {}, "b": {"restart": "no"}, "c": {"restart": "always"}, "d": job, "e": policy})
    assert [service.restarts_by_default for service in stack.services] == [True, False, False, False, False]


def test_selected_services_come_with_their_dependencies_and_files() -> None:
    stack, _ = stack_of(
        {
            "web": {"depends_on": {"db": {"restart": True}}, "volumes": [bind("/p/public", read_only=True)]},
            "db": {"depends_on": {"disk": {}}},
            "disk": {},
            "other": {"volumes": [bind("/p/other", read_only=True)]},
        }
    )
    assert with_dependencies(stack, ["s_web"]) == {"s_web", "s_db", "s_disk"}
    part = select_services(stack, ["s_web"])
    assert [(service.after, service.restarts_with) for service in part.services] == [([], ["s_db"])]
    assert [file.spec.data for file in part.files] == [b"a"]


def test_repeated_warnings_become_one_line_before_the_rare_one() -> None:
    notes = ["db: starts empty", *(f"s{n}: no effect: really" for n in (*range(7), 0)), "", "plain"]
    assert group_notes(notes) == ["s0, s1, s2, s3, s4 and 2 more: no effect: really", "db: starts empty", "plain"]


def test_a_tmpfs_has_a_numeric_owner() -> None:
    owned = spec_of(tmpfs=["/run:uid=1000,gid=7"])
    assert owned.task_template.container_spec.mounts[0].tmpfs_options.options == [["uid", "1000"], ["gid", "7"]]
    assert stack_of({"a": {"tmpfs": ["/run:uid=www"]}})[1].unsupported


@pytest.mark.parametrize(
    ("word", "condition"), [("always", "any"), ("unless-stopped", "any"), ("no", "none"), ("on-failure", "on-failure")]
)
def test_a_restart_condition_may_have_the_words_of_restart(word, condition):
    spec = spec_of(deploy={"restart_policy": {"condition": word}})
    assert spec.task_template.restart_policy.condition == condition


def test_an_unknown_restart_condition_is_named_with_its_key():
    with pytest.raises(InvalidArgument, match=r"services\.a\.deploy\.restart_policy\.condition: .* or any"):
        spec_of(deploy={"restart_policy": {"condition": "sometimes"}})


def test_the_settings_of_an_external_network_are_ignored():
    services = {"a": {"networks": {"proxy": None}}}
    stack, findings = stack_of(services, networks={"proxy": {"external": True, "driver": "bridge"}})
    assert findings.unsupported == []
    assert stack.external_networks == ["proxy"]
    _, findings = stack_of(services, networks={"proxy": {"external": False, "unknown": 1}})
    assert findings.unsupported == ["networks.proxy.unknown: a swarm has no such setting"]
