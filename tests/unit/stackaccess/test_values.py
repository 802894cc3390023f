"""A stack's certificate reaches only its own values, and the leader records it as their author."""

from tests.unit.stackaccess.world import spec, world_in

LAYOUT = {"Files": ["compose.yaml"], "VariableFiles": [".env"]}
USE = {"Field": "label", "Key": "shoal.run.privileged", "Parts": [{"Name": "KEY"}]}
PATH = "/swarm/stacks/shop/values"


def body(token, **more):
    return {"Token": token, "Layout": LAYOUT, "Values": [{"File": ".env", "Name": "KEY", "Data": "eA=="}]} | more


async def test_the_values_of_other_stacks_are_out_of_reach(tmp_path):
    async with world_in(tmp_path) as world:
        for stack in ("blog", "shop_eu"):
            path = f"/swarm/stacks/{stack}"
            await world.ok(world.admin, "POST", f"{path}/lock", {"Token": "a", "Holder": "ann"})
            await world.ok(world.admin, "POST", f"{path}/values", body("a"))
            await world.refuses("GET", f"{path}/values")
            await world.refuses("GET", f"{path}/value-names")
            await world.refuses("POST", f"{path}/values", body("a"))
            await world.refuses("DELETE", f"{path}/values?token=a")


async def test_a_certificate_cannot_pass_as_an_administrator_who_can_confirm_its_values(tmp_path):
    async def authors():
        view = await world.ok(world.admin, "GET", PATH)
        rows = view["Values"][-1], view["Layout"], view["Uses"]["shop_web"]["Fields"][0]
        return [row.get("Certificate", "") for row in rows]

    async def deploy(client, use):
        revision = {"Token": "t", "Services": [spec()], "Origin": {"HasStoredValues": True}}
        revision["Data"] = {"Services": [{"Spec": spec()}]}
        await world.ok(
            client,
            "POST",
            "/swarm/stacks/shop/revisions",
            revision | {"Uses": {"shop_web": {"Fields": [use], "Unstored": []}}},
        )
        await world.ok(client, "POST", "/swarm/stacks/shop/result", {"Token": "t", "Result": "succeeded"})
        await world.ok(client, "DELETE", "/swarm/stacks/shop/lock?token=t")
        await world.ok(client, "POST", "/swarm/stacks/shop/lock", {"Token": "t", "Holder": "ci"})

    async with world_in(tmp_path) as world:
        await world.ok(world.ci, "POST", PATH, body("t", Uses={"shop_web": {"Fields": [USE]}}))
        assert await authors() == ["ci", "ci", "ci"]
        assert (await world.ok(world.ci, "GET", PATH))["Certificate"] == "ci"
        await world.ok(world.admin, "POST", PATH, body("t"))
        await deploy(world.admin, USE)
        await world.ok(world.ci, "POST", PATH, body("t"))
        await deploy(world.ci, USE)
        assert await authors() == ["", "", ""], "to repeat them changes nothing"
        changed = [{"File": ".env", "Name": "KEY", "Data": "eQ==", "Certificate": ""}]
        await world.ok(world.ci, "POST", PATH, body("t", Values=changed))
        await deploy(world.ci, USE | {"Key": "shoal.run.pid"})
        assert await authors() == ["ci", "", "ci"]
        await world.refuses("POST", PATH, body("t", Layout=LAYOUT | {"Profiles": ["debug"]}))
        await world.refuses("DELETE", f"{PATH}?token=t")
        restored = [{"File": ".env", "Name": "KEY", "Data": "eg==", "Certificate": "ci"}]
        await world.ok(world.admin, "POST", PATH, body("t", Values=restored))
        assert (await authors())[0] == "ci", "to restore a version does not confirm it"


async def test_a_certificate_moves_only_its_own_files(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", PATH, body("t", Values=[{"File": "key", "Data": "eA=="}]))
        await world.ok(world.ci, "POST", PATH, body("t", Values=[{"File": "own", "Data": "eA=="}]))
        for old in ("key", "compose.yaml"):
            await world.refuses("POST", PATH, {"Token": "t", "Move": {"Old": old, "New": "new"}})
        await world.ok(world.ci, "POST", PATH, {"Token": "t", "Move": {"Old": "own", "New": "new"}})
        await world.ok(world.admin, "POST", PATH, {"Token": "t", "Move": {"Old": "new", "New": "last"}})
        moved = (await world.ok(world.admin, "GET", PATH))["Values"][-1]
        assert (moved["File"], moved["Certificate"]) == ("last", "ci"), "a move confirms nothing"


async def test_a_new_stack_learns_only_of_stacks_that_its_client_may_read(tmp_path):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", "/swarm/stacks/blog/lock", {"Token": "a", "Holder": "ann"})
        await world.ok(world.admin, "POST", "/swarm/stacks/blog/values", body("a"))
        for service in await world.ok(world.admin, "GET", "/services"):
            if service["Spec"]["Labels"].get("com.docker.stack.namespace") == "shop":
                await world.ok(world.admin, "DELETE", f"/services/{service['ID']}")
        for client, others in (world.admin, ["blog"]), (world.ci, []):
            assert (await world.ok(client, "GET", "/swarm/stacks/shop/revisions"))["OthersWithValues"] == others
