"""A stack's stored values, on real managers."""

import pytest
import pytest_asyncio
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.specs.specparts import with_container
from api.types.labels import STACK_LABEL
from api.types.stacks import LockBody, Origin, ResultBody, StackRevision
from api.types.values import EnvFileUse, Field, Layout, Move, Part, ServiceUses, StackValues, Use, Value, ValuesBody
from manager.stacks.values.uses import of_rollback
from tests.unit.manager.revisionbodies import revision_body
from tests.unit.manager.swarm import Swarm, service_spec

pytestmark = pytest.mark.virtual_time
LAYOUT = Layout(files=["compose.yaml"], variable_files=[".env"])
STORED = Origin(has_stored_values=True)


def variable(name, data):
    return Value(file=".env", name=name, data=data)


def web(version):
    return replace(service_spec("shop_web", 0), labels={STACK_LABEL: "shop", "version": str(version)})


async def submit(swarm, spec):
    control = swarm.first.control()
    if found := await control.list_services({}):
        await control.update_service(spec.name, spec, found[0].meta.version)
    else:
        await control.create_service(spec)


def uses_of(name):
    return {"shop_web": ServiceUses(fields=[Use(field=Field.ENV, key=name, parts=[Part(name=name)])], unstored=[])}


@pytest_asyncio.fixture
async def swarm(tmp_path):
    async with Swarm(tmp_path) as found:
        await found.first.manager.stacks.lock("shop", LockBody(token="t", holder="ann"))
        await write(found, variable("KEY", b"one"), layout=LAYOUT, uses=uses_of("IMPORTED"))
        yield found


async def write(swarm, *values, token="t", **more):
    await swarm.first.manager.values.write("shop", ValuesBody(token=token, values=list(values), **more))


async def versions(swarm):
    return [(value.name, value.data) for value in (await swarm.first.manager.values.read("shop", 0)).values]


async def deploy(swarm, version, uses, result="succeeded"):
    stacks = swarm.first.manager.stacks
    await stacks.begin_revision("shop", revision_body(token="t", services=[web(version)], origin=STORED, uses=uses))
    if result == "succeeded":
        await submit(swarm, web(version))
    await stacks.finish("shop", ResultBody(token="t", result=result))
    await stacks.unlock("shop", "t")
    await stacks.lock("shop", LockBody(token="t", holder="ann"))


async def used_name(swarm, revision=0):
    return (await swarm.first.manager.values.read("shop", revision)).uses["shop_web"].fields[0].key


async def test_a_displaced_value_stays_until_the_history_is_cleared(swarm):
    for data in (b"two", b"two", None):
        await write(swarm, variable("KEY", data), variable("NEVER_SET", None))
    assert await versions(swarm) == [("KEY", b"one"), ("KEY", b"two"), ("KEY", None)]
    listed = await swarm.first.manager.values.list_names("shop")
    assert [(value.data, value.user) for value in listed.values] == [(b"", "ann"), (b"", "ann"), (None, "ann")]
    await swarm.first.manager.stacks.unlock("shop", "t")
    await swarm.first.manager.stacks.clear("shop")
    assert await versions(swarm) == [("KEY", None)]


@pytest.mark.parametrize(
    "bad",
    [
        *(Value(file=path, data=b"x") for path in ("../x", "/x", "a//b", "a/./b", ".git/config", "a/.GIT/x", "a\nb")),
        *(variable(name, b"x") for name in ("A=B", "A\nB", "A B", "#A", "A" * 201)),
        *(variable("A", data) for data in (b"\0", b"\xff", b"x" * 100_001)),
        Value(file="empty", data=b""),
        Value(file=".env", data=b"also a secret"),
    ],
    ids=lambda value: repr((value.file, value.name[:9], value.data[:9])),
)
async def test_one_bad_value_stores_none(swarm, bad):
    with pytest.raises((InvalidArgument, Conflict)):
        await write(swarm, variable("GOOD", b"x"), bad)
    assert await versions(swarm) == [("KEY", b"one")]


async def test_the_limit_drops_no_version_and_names_the_remedy(swarm):
    for fill in (b"a", b"b"):
        await write(swarm, Value(file="store.jks", data=fill * 400_000))
    with pytest.raises(InvalidArgument, match="shoal history --clear shop"):
        await write(swarm, Value(file="store.jks", data=b"c" * 400_000))
    assert len(await versions(swarm)) == 3


async def test_a_write_needs_the_lock_and_an_import(swarm):
    values = swarm.first.manager.values
    with pytest.raises(Conflict, match="has taken over"):
        await write(swarm, variable("KEY", b"two"), token="other")
    with pytest.raises(Conflict, match="has taken over"):
        await values.clear("shop", "other")
    await values.clear("shop", "t")
    with pytest.raises(NotFound, match="shoal env import"):
        await write(swarm, variable("KEY", b"two"))


async def test_a_client_that_has_not_used_the_values_begins_no_revision(swarm):
    with pytest.raises(Conflict, match="client is too old"):
        await swarm.first.manager.stacks.begin_revision("shop", revision_body(token="t", services=[web(1)]))


async def test_the_uses_are_those_of_the_specs_that_run(swarm):
    await submit(swarm, web(1))
    assert await used_name(swarm) == "IMPORTED"
    await deploy(swarm, 2, uses_of("DEPLOYED"))
    await deploy(swarm, 3, uses_of("FAILED"), "reverted")
    assert [await used_name(swarm, number) for number in (0, 1, 2, 3)] == ["DEPLOYED", "IMPORTED", "DEPLOYED", "FAILED"]
    await deploy(swarm, 4, {})
    assert await used_name(swarm) == "DEPLOYED", "a revision without a file keeps them"
    await deploy(swarm, 4, uses_of("UNCHANGED"))
    await swarm.first.manager.stacks.unlock("shop", "t")
    await swarm.first.manager.stacks.clear("shop")
    assert await used_name(swarm) == "UNCHANGED"


def test_a_label_that_a_rollback_keeps_still_gets_new_values():
    kept = {"shoal.http.allow": "10.0.0.0/8", "shoal.http.basic-auth": "secret:shop_users-1a2b"}
    of_kept = [Use(field=Field.LABEL, key="shoal.http.allow"), Use(field=Field.SECRET, key="shop_users")]
    of_undone = [Use(field=Field.LABEL, key="version"), Use(field=Field.SECRET, key="shop_token")]
    target = StackRevision(id="shop/1", stack="shop", number=1, time=0, services=[web(1)], uses=uses_of("EARLIER"))
    present, restored = (replace(spec, labels=spec.labels | kept) for spec in (web(2), web(1)))
    known = {"shop_web": ServiceUses(fields=[*of_kept, *of_undone])}
    record = StackValues(id="shop", layout=LAYOUT)
    found = of_rollback(record, target, known, [present], [restored])
    assert found["shop_web"].fields == [*uses_of("EARLIER")["shop_web"].fields, *of_kept]
    assert of_rollback(record, target, known, [present], [web(1)]) == uses_of("EARLIER")


@pytest.mark.parametrize(
    ("compose_file", "env_file", "env", "unstored", "is_added"),
    [
        ("deploy/compose.yaml", "web.env", ["KEY=old"], None, True),
        ("deploy/compose.yaml", "web.env", ["KEY=literal"], None, False),
        ("deploy/compose.yaml", "web.env", [], None, False),
        ("deploy/compose.yaml", "deploy/web.env", ["KEY=old"], None, False),
        ("compose.yaml", "web.env", ["KEY=old"], None, False),
        ("deploy/compose.yaml", "web.env", ["KEY=old"], [], False),
    ],
    ids=["read locally", "literal", "added later", "beside the Compose file", "right root", "newer client"],
)
def test_a_rollback_knows_what_release_0_7_0_has_read_locally(compose_file, env_file, env, unstored, is_added):
    spec = with_container(web(1), replace(web(1).task_template.container_spec, env=env))
    recorded, origin = {"shop_web": ServiceUses(unstored=unstored)}, Origin(files=["compose.yaml"])
    target = StackRevision(id="shop/1", stack="shop", number=1, services=[spec], uses=recorded, origin=origin)
    values = [Value(file=env_file, name="KEY", data=data) for data in (b"old", b"new")]
    record = StackValues(id="shop", layout=Layout(files=[compose_file]), values=values)
    use = Use(field=Field.ENV, key="KEY", parts=[Part(file=env_file, name="KEY")])
    found = of_rollback(record, target, {"shop_web": ServiceUses(fields=[use], unstored=[])}, [web(2)], [spec])
    assert found["shop_web"].fields == ([use] if is_added else [])


async def test_a_moved_file_keeps_its_versions_and_older_revisions_follow(swarm):
    async def files(*numbers):
        views = [await swarm.first.manager.values.read("shop", number) for number in numbers]
        return [view.uses["shop_web"].env_files[0].file for view in views]

    uses = {"shop_web": ServiceUses(env_files=[EnvFileUse(file=".env")], unstored=[])}
    await write(swarm, variable("KEY", b"two"))
    await deploy(swarm, 1, uses)
    await deploy(swarm, 2, uses)
    before = await swarm.first.manager.values.read("shop", 0)
    for old, new in (".env", "a.env"), (".env", "a.env"), ("a.env", "b.env"):
        await write(swarm, move=Move(old=old, new=new))
    after = await swarm.first.manager.values.read("shop", 0)
    assert after.values == [replace(value, file="b.env") for value in before.values]
    assert after.env_files == after.layout.variable_files == ["b.env"]
    assert await files(0, 1, 2) == ["b.env"] * 3
    await deploy(swarm, 2, uses)
    assert await files(1, 2) == ["b.env", ".env"], "a later deployment may use the old name for another file"


async def test_a_move_replaces_nothing_and_a_file_goes_only_without_values(swarm):
    await write(swarm, Value(file="a.env", name="KEY", data=b"other"), removed_files=["a.env"])
    refused = {"a.env": Conflict, "compose.yaml": Conflict, "../x": InvalidArgument}
    for new, error in refused.items():
        with pytest.raises(error):
            await write(swarm, move=Move(old=".env", new=new))
    await write(swarm, Value(file="a.env", name="KEY"), removed_files=["a.env"])
    with pytest.raises(NotFound):
        await write(swarm, move=Move(old="a.env", new="b.env"))
    await write(swarm, move=Move(old=".env", new="a.env"))
    assert await versions(swarm) == [("KEY", b"other"), ("KEY", None), ("KEY", b"one")]


async def test_a_client_that_would_ignore_a_stored_file_cannot_deploy(swarm):
    await write(swarm, Value(file="key", data=b"real", overrides=True))
    with pytest.raises(Conflict, match="client is too old"):
        await deploy(swarm, 1, {"shop_web": ServiceUses()})
    await deploy(swarm, 1, {"shop_web": ServiceUses(unstored=[])})
    await deploy(swarm, 2, {})
