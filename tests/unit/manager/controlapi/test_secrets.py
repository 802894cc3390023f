"""Secrets and configs in the managers: what may be kept, who may use it, and which nodes are sent it."""

import base64
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from api import errors
from api.server.routers.secret import to_view
from api.types.dispatch import AssignmentsMessage
from api.types.objects import TaskState
from api.types.secret import DATA_BYTES, Dependency, DependencySpec, Kind, SecretBody
from api.types.swarm import (
    ConfigReference,
    ContainerSpec,
    Driver,
    FileTarget,
    SecretReference,
    ServiceSpec,
    TaskSpec,
)
from manager import operations as ops
from manager.controlapi.featurelevel import check_joiner
from manager.controlapi.secrets import DependencyMutations, find, select
from manager.dispatcher.chunks import split_message
from manager.dispatcher.secrets import diff_dependencies, find_needed_dependencies
from manager.store.store import Store
from manager.store.tables import SECRETS, TABLES
from tests.support.controlapi import api
from tests.support.manager_store import new_store
from tests.unit.manager import make
from worker.agent.assignments import join_parts

DATA = b"SHOAL-SECRET-hunter2"


def kept(name: str = "key", data: bytes = DATA, **more: Any) -> DependencySpec:
    return DependencySpec(name=name, data=data, **more)


async def create(store: Store, kind: Kind = "secret", spec: DependencySpec | None = None) -> str:
    return await DependencyMutations(store).create(ops.CreateDependency(kind=kind, spec=spec or kept()))


def using(*files: str, secret_id: str, name: str = "key", **target: Any) -> ServiceSpec:
    references = [
        SecretReference(file=FileTarget(name=file, **target), secret_id=secret_id, secret_name=name) for file in files
    ]
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image="x", secrets=references)))


# --- what may be kept ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "spec", "words"),
    [
        ("secret", kept(""), "name must be provided"),
        ("secret", kept("a" * 65), "only 64 [a-zA-Z0-9-_.] characters allowed"),
        ("config", kept("a/b"), "only 64"),
        ("config", kept("a-"), "only 64"),
        ("secret", kept(data=b""), "secret data must be larger than 0 and less than 512000 bytes"),
        ("secret", kept(data=b"x" * 512_000), "less than 512000"),
        ("config", kept(data=b"x" * 1_024_000), "config data must be larger than 0 and less than 1024000 bytes"),
        ("config", kept(templating=Driver(name="jinja")), 'unrecognized template type "jinja"'),
        ("config", kept(labels={"x": "y" * 100_000}), "Labels: at most 100000 bytes"),
    ],
)
async def test_invalid_secrets_and_configs_are_refused(kind: Kind, spec: DependencySpec, words: str) -> None:
    store, _ = new_store()
    with pytest.raises(errors.InvalidArgument) as caught:
        await create(store, kind, spec)
    assert words in caught.value.message
    assert "hunter2" not in caught.value.message


async def test_the_largest_secret_and_config_fit_into_the_raft_log() -> None:
    store, _ = new_store()
    for kind, size in DATA_BYTES.items():
        await create(store, kind, kept(data=b"x" * (size - 1), labels={"l": "y" * 99_000}))
    assert [len(store.view().list_dependencies(kind)) for kind in DATA_BYTES] == [1, 1]


async def test_a_name_is_taken_once_by_each_kind_and_in_any_case() -> None:
    store, _ = new_store()
    await create(store)
    await create(store, "config")
    with pytest.raises(errors.Conflict, match="secret KEY already exists"):
        await create(store, "secret", kept("KEY"))


async def test_only_the_labels_of_a_secret_can_be_updated() -> None:
    store, _ = new_store()
    made = await create(store, "secret", kept(templating=Driver(name="golang")))
    writes = DependencyMutations(store)

    async def update(spec: DependencySpec, version: int = 1) -> None:
        await writes.update(ops.UpdateDependency(kind="secret", ref="key", spec=spec, version=version))

    for spec in (kept("other"), kept(data=b"other")):
        with pytest.raises(errors.InvalidArgument, match="only updates to Labels are allowed"):
            await update(spec)
    with pytest.raises(errors.OutOfSequence):
        await update(kept(), version=7)
    await update(kept(data=b"", labels={"a": "b"}))
    found = find(store.view(), "secret", made)
    assert found.spec == kept(templating=Driver(name="golang"), labels={"a": "b"})


async def test_secrets_are_found_by_id_name_and_prefix() -> None:
    store, _ = new_store()
    ids = [await create(store, "config", kept(name, labels={"of": name})) for name in ("one", "only", "two")]
    view_ = store.view()
    assert [find(view_, "config", ref).id for ref in (ids[0], "ONLY", ids[2][:20])] == ids
    with pytest.raises(errors.NotFound, match="config none not found"):
        find(view_, "config", "none")
    with pytest.raises(errors.NotFound, match="secret one not found"):
        find(view_, "secret", "one")

    def names(**filters: list[str]) -> list[str]:
        return [config.spec.name for config in select(view_, "config", filters)]

    assert names() == ["one", "only", "two"]
    assert names(name=["on"]) == ["one", "only"]
    assert names(names=["on", "two"]) == ["two"]
    assert names(id=[ids[0]], name=["tw"]) == ["one", "two"]
    assert names(name=["on"], label=["of=only"]) == ["only"]
    assert names(label=["of", "of=two"]) == ["two"]


async def test_data_is_in_no_repr_and_secret_data_in_no_response() -> None:
    store, _ = new_store()
    secret, config = [find(store.view(), kind, await create(store, kind)) for kind in DATA_BYTES]
    body = msgspec.json.decode(msgspec.json.encode({"Name": "key", "Data": DATA}), type=SecretBody)
    operation = ops.CreateDependency(kind="secret", spec=body)
    message = AssignmentsMessage(complete=True, sequence=0, index=1, update_dependencies=[secret])
    shown = msgspec.json.encode(to_view(secret)).decode()
    for text in (*map(repr, (secret, config, body, operation, message)), shown):
        assert "hunter2" not in text
        assert base64.b64encode(DATA).decode() not in text
    assert to_view(secret).spec == {"Name": "key", "Labels": {}}
    assert base64.b64decode(to_view(config).spec["Data"]) == DATA


# --- services --------------------------------------------------------------------------------------------------------


async def test_a_secret_in_use_cannot_be_removed() -> None:
    store, writes, _ = await api()
    made = await create(store)
    remove = ops.RemoveDependency(kind="secret", ref="key")
    for name in ("web", "db"):
        spec = msgspec.structs.replace(using("a", secret_id=made), name=name)
        await writes.create_service(ops.CreateService(spec=spec))
    with pytest.raises(errors.InvalidArgument, match="secret 'key' is in use by the following services: web, db"):
        await DependencyMutations(store).remove(remove)
    await writes.remove_service(ops.RemoveService(ref="db"))
    with pytest.raises(errors.InvalidArgument, match="in use by the following service: web"):
        await DependencyMutations(store).remove(remove)
    await writes.remove_service(ops.RemoveService(ref="web"))
    await DependencyMutations(store).remove(remove)
    assert store.view().list_dependencies("secret") == []


async def test_invalid_references_are_refused() -> None:
    store, writes, _ = await api()
    made = await create(store)
    whole = ConfigReference(config_id="x", config_name="y")
    cases: list[tuple[ServiceSpec, str]] = [
        (using("a", secret_id="other"), "secret not found: key"),
        (using("a", secret_id=made, name="other"), "secret not found: other"),
        (using("a", "b", secret_id="other"), "secrets not found: key, key"),
        (using("a", secret_id=""), "malformed secret reference"),
        (using("", secret_id=made), "invalid target file name provided"),
        (using("a", "a", secret_id=made), "secret references 'key' and 'key' have a conflicting target: 'a'"),
        (using("a", secret_id=made, uid="root"), 'File.UID "root"'),
        (using("a", secret_id=made, gid="-1"), 'File.GID "-1"'),
    ]
    for config, words in (
        (whole, "invalid Config: either File or Runtime should be set"),
        (msgspec.structs.replace(whole, runtime={}), "Configs.Runtime"),
        (msgspec.structs.replace(whole, file=FileTarget(name="a")), "config not found: y"),
    ):
        container = ContainerSpec(image="x", configs=[config])
        cases.append((ServiceSpec(name="web", task_template=TaskSpec(container_spec=container)), words))
    container = ContainerSpec(image="x", env=["SLOT={{.Task.Number}}"])
    cases.append((ServiceSpec(name="web", task_template=TaskSpec(container_spec=container)), "{{.Task.Number}}"))
    for spec, words in cases:
        with pytest.raises((errors.InvalidArgument, errors.NotSupported)) as caught:
            await writes.create_service(ops.CreateService(spec=spec))
        assert words in caught.value.message


# --- managers of the release before ----------------------------------------------------------------------------------


async def test_a_table_keeps_out_managers_below_its_level(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(TABLES, "secrets", msgspec.structs.replace(SECRETS, level=2))
    store, _ = new_store()
    await create(store)
    check_joiner(store.view(), 2)
    with pytest.raises(errors.NotSupported, match="has secrets"):
        check_joiner(store.view(), 1)


# --- nodes -----------------------------------------------------------------------------------------------------------


async def test_a_node_has_secrets_only_while_its_tasks_need_them() -> None:
    store, _ = new_store()
    made = await create(store, "secret", kept(labels={"a": "b"}))
    service = make.service(task=using("a", secret_id=made).task_template)
    task = make.task(service, state=TaskState.ASSIGNED)
    now = find_needed_dependencies([task, make.task(make.service())], store.view())
    assert diff_dependencies([], now) == ([Dependency(id=made, spec=kept())], [])
    assert diff_dependencies([made], now) == ([], [])
    for over in (
        msgspec.structs.replace(task, desired_state=TaskState.SHUTDOWN),
        make.task(service, state=TaskState.FAILED),
    ):
        assert diff_dependencies([made], find_needed_dependencies([over], store.view())) == ([], [made])


@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(0, 3000), max_size=12))
def test_chunked_assignments_deliver_each_secret_once(sizes: list[int]) -> None:
    dependencies = [Dependency(id=str(number), spec=kept(data=b"x" * size)) for number, size in enumerate(sizes)]
    tasks = [make.task(make.service(), slot) for slot in range(1, 4)]
    whole = AssignmentsMessage(
        complete=False,
        sequence=3,
        index=7,
        update_tasks=tasks,
        update_dependencies=dependencies,
        remove_dependencies=["gone"],
    )
    cut = list(split_message(whole, 2000))
    assert join_parts(cut) == whole
    assert all(len(msgspec.msgpack.encode(part)) < 2000 + 3500 for part in cut)
