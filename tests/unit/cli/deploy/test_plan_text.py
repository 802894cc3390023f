"""The plan says what a new service is, where it runs, and which update takes a site down."""

import msgspec
import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.specs import specdiff
from api.rules.specs.specparts import with_container
from api.rules.stacks import revisiondiff
from api.types.labels import BUILD_KEY
from api.types.mountsharing import start_first_warning
from api.types.swarm import IMAGE_ID_LABEL, PinnedImage, ReplicatedJob, ServiceMode
from api.types.swarm_views import NodeView
from api.types.volumelocations import Location
from cli.swarm.deploy.checks import differences
from cli.swarm.deploy.plan import plantext
from cli.swarm.deploy.swarm import Deployed
from tests.unit.cli.deploy.test_translation import bind, stack_of

PORT = {"target": 80, "published": "8080"}
UPLOADS = {"volumes": [{"type": "volume", "source": "uploads", "target": "/uploads"}]}
ROUTE = {"labels": {"shoal.http.host": "notes.test", "shoal.http.port": "80"}}
WAITS = "requests for notes.test wait meanwhile, for up to 75 s"


def node(name, role, release="0.11.0"):
    view = {"ID": f"id-{name}", "Version": {"Index": 1}, "CreatedAt": "", "UpdatedAt": "", "Status": {}}
    description = {"Hostname": name, "Engine": {"EngineVersion": release}}
    return msgspec.convert(view | {"Spec": {"Role": role}, "Description": description}, NodeView)


NODES = [node("m1", "manager"), node("w1", "worker"), node("w2", "worker")]


def stack_with(keys):
    stack, _ = stack_of({"a": keys}, volumes={"uploads": {"name": "s_uploads"}})
    return stack


def service_with(keys):
    return stack_with(keys).services[0]


def constrained(text):
    return {"deploy": {"placement": {"constraints": [text]}}}


def test_a_new_service_is_shown_without_its_variables():
    ports = [PORT | {"host_ip": "127.0.0.1"}, {"target": 53, "published": "53", "protocol": "udp", "mode": "host"}]
    service = service_with(UPLOADS | ROUTE | {"ports": ports, "build": {}, "environment": {"PASSWORD": "x"}})
    assert list(plantext.describe_new_service(service, NODES)) == [
        "    image: a build of app",
        "    host names: notes.test",
        "    ports: 8080:80 on 127.0.0.1, 53:53/udp (mode: host)",
        "    volumes: s_uploads:/uploads",
        "    node: any, and then the one that has its data",
    ]
    assert list(plantext.describe_new_service(service_with({}), NODES[:1])) == ["    image: app", "    node: m1"]


@pytest.mark.parametrize(
    ("keys", "location", "text"),
    [
        ({}, None, "any"),
        ({"deploy": {"mode": "global"}}, None, "all"),
        (constrained("node.role==worker"), None, "any of w1, w2"),
        (constrained("node.role==manager"), None, "m1"),
        (constrained("node.labels.gpu==yes"), None, "none at present"),
        (UPLOADS, Location(name="s_uploads", node_id="id-w2"), "w2"),
        (UPLOADS | {"scale": 2}, Location(name="s_uploads", node_id="id-w2", shared=True), "w2"),
    ],
)
def test_the_node_of_a_new_service(keys, location, text):
    service = replace(service_with(keys), location=location)
    assert list(plantext.describe_new_service(service, NODES))[-1] == f"    node: {text}"


def outage(keys, before=None, nodes=NODES):
    return plantext.describe_outage(service_with(before or keys).spec, service_with(keys), nodes, advises=True)


def updated_with(replicas=1, **config):
    return {"deploy": {"replicas": replicas, "update_config": config}}


@pytest.mark.parametrize(
    ("keys", "subject", "advice"),
    [
        (UPLOADS | {"ports": [PORT]}, "port 8080 is", "start-first and the label shoal.share-volumes=true"),
        (UPLOADS | ROUTE | {"ports": [PORT]}, f"{WAITS}, and port 8080 is", "shoal.share-volumes=true"),
        (UPLOADS | {"image": "postgres:17", "ports": [PORT]}, "port 8080 is", "allows no second task on its data"),
        ({"ports": [PORT]} | updated_with(order="stop-first"), "port 8080 is", "order: start-first"),
        ({"ports": [PORT]} | updated_with(3, order="stop-first", parallelism=0), "port 8080 is", "parallelism: 1"),
        ({"ports": [PORT | {"mode": "host"}]}, "port 8080 is", "allows no second task on its node"),
    ],
)
def test_an_update_that_stops_all_tasks_first_names_the_outage(keys, subject, advice):
    assert outage(keys).startswith(f"    {subject} down meanwhile")
    assert outage(keys).endswith(advice)


def test_the_requests_of_a_route_wait_once_all_nodes_can_let_them():
    assert outage(UPLOADS | ROUTE) == f"    {WAITS}, because its update order is stop-first"
    all_at_once = ROUTE | updated_with(3, order="stop-first", parallelism=0)
    assert outage(all_at_once) == f"    {WAITS}, because all tasks stop at once"
    mixed = [*NODES, node("w3", "worker", "0.10.0")]
    assert outage(UPLOADS | ROUTE, nodes=mixed).startswith("    notes.test is down meanwhile")


@pytest.mark.parametrize(
    "keys",
    [
        ROUTE,
        UPLOADS,
        UPLOADS | ROUTE | updated_with(order="start-first"),
        UPLOADS | ROUTE | updated_with(2),
        UPLOADS | ROUTE | updated_with(0),
        UPLOADS | ROUTE | {"deploy": {"mode": "global"}},
    ],
)
def test_an_update_that_keeps_a_task_or_has_no_address_names_none(keys):
    assert outage(keys) == ""


def test_the_outage_depends_on_what_runs_now():
    assert outage(UPLOADS | ROUTE, before=UPLOADS) == ""
    assert outage(UPLOADS | ROUTE, before=UPLOADS | ROUTE | updated_with(2)) == ""
    assert WAITS in outage(UPLOADS | ROUTE | {"deploy": {"mode": "global"}}, nodes=NODES[:1])


def test_the_warning_for_start_first_names_the_keys_of_a_file():
    spec = service_with(UPLOADS | updated_with(order="start-first")).spec
    assert "deploy.update_config.order: stop-first" in start_first_warning(spec)
    assert "--update-order" not in start_first_warning(spec)
    assert "--update-order stop-first" in start_first_warning(replace(spec, labels={}))


def test_services_on_one_node_share_a_line():
    shared = [f"run {name} on m1, for the data that it shares" for name in "abc"]
    bound = [f"run {name} on m1, for its bind mount /{name}" for name in "de"]
    single = "run f on w1, for its bind mount /f"
    assert plantext.merge_node_lines([*shared, "another line", *bound, single]) == [
        "another line",
        "run a, b, c on m1, each for the data that it shares",
        "run d, e on m1, each for its bind mount",
        single,
    ]


def build(digit):
    spec = service_with({}).spec
    image = f"sha256:{digit * 64}"
    spec = with_container(spec, replace(spec.task_template.container_spec, labels={IMAGE_ID_LABEL: image}))
    template = replace(spec.task_template, pinned_image=PinnedImage(id=image))
    return replace(spec, task_template=template, labels={BUILD_KEY: digit * 64})


def test_the_defaults_of_a_job_are_no_change():
    def job(**counts):
        return [replace(build("a"), mode=ServiceMode(replicated_job=ReplicatedJob(**counts)))]

    stored = job(max_concurrent=1, total_completions=1)
    assert not list(revisiondiff.list_changes(stored, job(), show_values=False))
    assert list(revisiondiff.list_changes(stored, job(max_concurrent=2), show_values=False))


def test_another_build_is_one_line_without_digests():
    (change,) = revisiondiff.list_changes([build("a")], [build("b")], show_values=False)
    assert change.differences == ["image: another build of app"]
    assert any("b" * 64 in line for line in specdiff.describe_differences(build("a"), build("b"), show_values=True))
    assert any("b" * 64 in line for line in specdiff.logged_differences(build("a"), build("b")))
    assert list(specdiff.describe_differences(build("a"), build("a"))) == []


@pytest.mark.parametrize(
    ("tag", "text"), [("17", "pg:16 -> pg:17"), ("16", "pg:16@aaaaaaaaaaaa -> pg:16@bbbbbbbbbbbb")]
)
def test_a_digest_is_shown_only_if_the_name_stays(tag, text):
    before = service_with({"image": f"pg:16@sha256:{'a' * 64}"}).spec
    after = replace(service_with({"image": f"pg:{tag}@sha256:{'b' * 64}"}).spec, labels=before.labels)
    assert list(specdiff.describe_differences(before, after)) == [f"    Image: {text}"]


ON_MANAGER = Location(name="/srv", node_id="id-m1")
WEB = {"ports": [PORT | {"published": "443"}]}
MAIL = {"ports": [PORT | {"published": "25", "mode": "host"}]}


@pytest.mark.parametrize(
    ("keys", "location", "texts"),
    [
        (WEB, None, [differences.CLIENT_ADDRESS]),
        (WEB | constrained("node.hostname==w1"), None, [differences.CLIENT_ADDRESS]),
        (WEB | constrained("node.role==manager"), None, []),
        (WEB, ON_MANAGER, []),
        (MAIL | UPLOADS, None, [differences.MAIL_ADDRESS]),
        (MAIL | constrained("node.hostname==w1"), None, []),
        (MAIL, ON_MANAGER, []),
        ({"ports": [PORT]}, None, []),
    ],
)
def test_warnings_about_addresses_depend_on_the_node(keys, location, texts):
    stack = replace(stack_with(keys), nodes=NODES, this_node="id-m1")
    (service,) = stack.services
    service.location = location
    assert list(differences.notes_on_placement(stack, {})) == [f"s_a: {text}" for text in texts]
    assert list(differences.notes_on_placement(stack, {"s_a": Deployed("id", 1, service.spec)})) == []
    assert list(differences.notes_on_placement(replace(stack, nodes=NODES[:1]), {})) == []


@pytest.mark.parametrize("keys", [{"labels": {"traefik.enable": "true"}}, {"environment": {"VIRTUAL_HOST": "a"}}])
def test_a_proxy_misses_a_service_unless_the_plan_puts_both_on_one_node(keys):
    stack, _ = stack_of({"proxy": {"volumes": [bind("/var/run/docker.sock", read_only=True)]}, "a": keys})
    stack.nodes = NODES
    assert list(differences.notes_on_placement(stack, {})) == [f"s_a: {differences.UNSEEN}"]
    present = {service.spec.name: Deployed("id", 1, service.spec) for service in stack.services}
    assert list(differences.notes_on_placement(stack, present)) == []
    for service in stack.services:
        service.location = ON_MANAGER
    assert list(differences.notes_on_placement(stack, {})) == []


def test_a_new_service_shows_its_values_only_on_request():
    (service,) = stack_with({"environment": {"KEY": "a=b"}, "command": ["serve", "one two"]}).services
    hidden = list(plantext.describe_new_service(service, NODES))
    shown = list(plantext.describe_new_service(service, NODES, show_values=True))
    assert shown == [*hidden, "    command: serve 'one two'", "    environment.KEY: a=b"]


def test_the_volume_of_one_replica_is_shown_with_its_name():
    volume = {"type": "volume", "source": "v", "target": "/v"}
    stack, _ = stack_of({"a": {"volumes": [volume]}}, volumes={"v": {"name": "v-{{.Task.Slot}}"}})
    assert "    volumes: v-1:/v" in plantext.describe_new_service(stack.services[0], NODES)


@pytest.mark.parametrize(
    ("keys", "is_down"), [({}, True), (updated_with(2), False), (updated_with(order="start-first"), False)]
)
def test_a_single_replica_that_listens_is_down_without_any_address(keys, is_down):
    service = service_with(keys)
    line = plantext.describe_outage(service.spec, service, NODES, advises=True, listens=True)
    assert (f"{service.spec.name} is down meanwhile" in line and line.endswith("order: start-first")) == is_down


@pytest.mark.parametrize(
    ("before", "after", "place"),
    [
        (None, PORT, "every node"),
        (None, PORT | {"host_ip": "10.0.0.5"}, "10.0.0.5 of every node"),
        (None, PORT | {"mode": "host"}, "the nodes of its tasks"),
        (None, PORT | {"host_ip": "127.0.0.1"}, ""),
        (PORT | {"host_ip": "127.0.0.1"}, PORT, "every node"),
        (PORT, PORT | {"host_ip": "0.0.0.0"}, ""),
    ],
)
def test_a_newly_published_port_is_named_as_open(before, after, place):
    old = service_with({"ports": [before]}).spec if before else None
    lines = list(plantext.describe_opened_ports(old, service_with({"ports": [after]}).spec))
    assert lines == ([f"    port 8080 will be open on {place}, unless a firewall closes it"] if place else [])


def test_a_long_range_of_ports_is_not_listed():
    service = service_with({"ports": [{"target": port, "published": str(port)} for port in range(10000, 11501)]})
    (line,) = [line for line in plantext.describe_new_service(service, NODES) if "ports:" in line]
    assert line.endswith(f" and {1501 - plantext.NAMES_MAX} more")


def test_a_name_that_is_too_long_is_refused_with_advice():
    assert stack_of({"a" * 61: {}})[0].services
    with pytest.raises(InvalidArgument, match="choose a shorter name for the stack"):
        stack_of({"a" * 62: {}})
