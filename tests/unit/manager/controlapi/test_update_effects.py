"""What the managers say about an update before it is made."""

import pytest
from msgspec.structs import replace

from api.types.objects import NetworkAttachment, SwarmNetwork
from api.types.swarm import EndpointSpec, NetworkSpec, PortConfig
from manager.labels import validate
from manager.updates import revisions
from tests.support.controlapi import api
from tests.unit.manager import make


async def test_a_constraint_replaces_only_the_tasks_that_it_excludes() -> None:
    store, _, _ = await api(make.node("n1"))
    before = make.service(task=make.template(constraints=["node.id==n1"]))
    store._memory.rows["tasks"].put(make.task(before))  # the store lets tasks in only as new ones
    effects = [
        revisions.describe_update_effect(
            store.view(), before, make.service(task=make.template(constraints=constraints))
        )
        for constraints in ([], ["node.id==n2"])
    ]
    assert effects == ["", "its tasks would be replaced"]


def test_a_canary_that_is_the_whole_service_gets_a_warning() -> None:
    one, two = (replace(make.service(count).spec, labels={"shoal.canary": "1"}) for count in (1, 2))
    assert "covers all replicas" in validate.find_warnings(one)[0]
    assert validate.find_warnings(two) == []


@pytest.mark.parametrize(("networks", "effect"), [([], "its tasks would be replaced"), (["ingress"], "")])
async def test_a_first_published_port_replaces_the_tasks_that_are_not_on_the_ingress_network(networks, effect):
    store, _, _ = await api(make.node("n1"), SwarmNetwork(id="ingress", spec=NetworkSpec(name="ingress", ingress=True)))
    before = make.service()
    attachments = [NetworkAttachment(network_id=network) for network in networks]
    store._memory.rows["tasks"].put(replace(make.task(before), networks=attachments))
    endpoint = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080)])
    after = replace(before, spec=replace(before.spec, endpoint_spec=endpoint))
    assert revisions.describe_update_effect(store.view(), before, after) == effect
