"""Plans and hints use the words of the user's file and commands."""

from argparse import Namespace

import pytest
from msgspec.structs import replace

from api.rules.specs.specdiff import describe_file_differences, with_same_run
from api.rules.wording import composewords
from api.rules.wording.hints import hint_for_task
from api.types.labels import DEPLOYED_BY, SCHEDULE
from api.types.objects import Task, TaskStatus
from api.types.swarm import (
    ContainerSpec,
    EndpointSpec,
    HealthCheck,
    PortConfig,
    ResourceRequirements,
    Resources,
    ServiceSpec,
    TaskSpec,
)
from base.clock import NS
from cli import consent, output
from cli.swarm.deploy.origin import print_heading
from cli.swarm.deploy.translate.builds import find_repeated_builds, without_duplicates


def spec(image="postgres:15", labels=None, ports=(), resources=None, **container):
    template = TaskSpec(container_spec=ContainerSpec(image=image, **container), resources=resources)
    labels = {"com.docker.stack.image": image} | (labels or {})
    return ServiceSpec(name="db", labels=labels, task_template=template, endpoint_spec=EndpointSpec(ports=list(ports)))


LIMITED = spec(resources=ResourceRequirements(limits=Resources(memory_bytes=256 << 20, nano_cpus=NS // 2)))


@pytest.mark.parametrize(
    ("after", "lines"),
    [
        (LIMITED, ["cpus: none -> 0.5", "mem_limit: none -> 256m"]),
        (spec("postgres:17"), ["image: postgres:15 -> postgres:17"]),
        (spec(ports=[PortConfig(protocol="udp", target_port=53, published_port=5353)]), ["ports: none -> 5353:53/udp"]),
        (
            spec(healthcheck=HealthCheck(interval=30 * NS, start_period=120 * NS, timeout=NS // 2)),
            [
                "healthcheck.interval: none -> 30s",
                "healthcheck.start_period: none -> 2m",
                "healthcheck.timeout: none -> 0.5s",
            ],
        ),
        (spec(env=["Timeout=secret"], args=["--password=secret"]), ["command: added", "environment.Timeout: added"]),
        (spec(labels={"maxBytes": "many"}), ["label maxBytes: none -> many"]),
    ],
)
def test_a_plan_has_the_keys_and_units_of_the_file(after, lines):
    assert [line.strip() for line in describe_file_differences(spec(), after)] == lines


def test_limits_have_the_form_that_the_file_uses():
    *_, memory = describe_file_differences(spec(), LIMITED, has_deploy_resources=True)
    assert memory.strip() == "deploy.resources.limits.memory: none -> 256m"
    assert composewords.value_of("Resources.Limits.MemoryBytes", 1000) == 1000


def test_a_run_of_a_schedule_is_no_change():
    before = spec(labels={SCHEDULE: "@daily"})
    after = replace(before, task_template=replace(before.task_template, force_update=7))
    assert list(describe_file_differences(with_same_run(before, after), after)) == []


@pytest.mark.parametrize(
    ("error", "check_output", "said", "unsaid"),
    [
        ("task: non-zero exit (137): out of memory", "", "mem_limit", "docker"),
        ("task: dockerexec: unhealthy container", "curl: (7) Failed to connect", "start_period", "docker"),
        ("task: dockerexec: unhealthy container", "/bin/sh: curl: not found", "lacks the check's", "start_period"),
        ("task: dockerexec: unhealthy container", "curl: (22) The URL returned error: 500", "logs", "start_period"),
    ],
)
def test_a_hint_fits_the_cause(error, check_output, said, unsaid):
    status = TaskStatus(err=error, check_output=check_output)
    hint = hint_for_task(Task(id="t", service_name="db", labels={DEPLOYED_BY: "shoal"}, status=status))
    assert said in hint
    assert unsaid not in hint


def test_only_commands_for_the_swarm_get_the_users_context(monkeypatch):
    for flag in ("target_flag", "docker_flag"):
        monkeypatch.setattr(output, flag, ["--context", "my prod"])
    text = "run shoal rollback shop, or docker node ls. On w1: docker volume rm a, shoal doctor\n  | shoal deploy"
    assert output.with_target(text) == (
        "run shoal --context 'my prod' rollback shop, or docker --context 'my prod' node ls. "
        "On w1: docker volume rm a, shoal doctor\n  | shoal deploy"
    )


def test_only_a_build_that_the_cache_can_repeat_is_not_shown():
    app = {"build": {"context": "."}}
    services = {"web": app, "worker": app, "cron": {"build": {"context": ".", "target": "cron"}}}
    assert find_repeated_builds(services, []) == ["worker"]
    assert find_repeated_builds(services | {"web": app | {"depends_on": {"worker": {}}}}, []) == ["web"]
    assert find_repeated_builds(services, ["--no-cache"]) == []


def test_one_service_builds_an_image_that_several_share():
    app = {"build": {"context": "."}, "image": "app"}
    unnamed = {"build": app["build"]}
    services = {"worker": app | {"depends_on": {"web": {}}}, "web": app, "cron": app, "a": unnamed, "b": unnamed}
    assert list(without_duplicates(services)) == ["cron", "a", "b"]
    assert list(without_duplicates(services, preferred={"worker"})) == ["worker", "a", "b"]
    derived = {"build": {"context": "proxy"}, "depends_on": {"web": {}}}
    assert list(without_duplicates(services | {"proxy": derived})) == ["web", "a", "b", "proxy"]


def test_a_plan_and_a_result_get_the_users_context_but_a_commits_subject_does_not(monkeypatch, capsys):
    for flag in ("target_flag", "docker_flag"):
        monkeypatch.setattr(output, flag, ["--context", "staging"])
    consent.confirm(["shoal env export DIRECTORY saves them"], Namespace(dry_run=True))
    consent.conclude("shoal rm shop --volumes removes them", "")
    print_heading("staging", "shop", [("commit", "4f2a Run shoal deploy in CI")])
    printed = capsys.readouterr()
    assert "shoal --context staging env export DIRECTORY" in printed.out
    assert "shoal --context staging rm shop --volumes" in printed.out
    assert "4f2a Run shoal deploy in CI" in printed.err
