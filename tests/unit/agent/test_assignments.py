"""Combined assignment messages lead to the state that the single messages lead to."""

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from api.types.dataplane import Overlay, OverlayService
from api.types.dispatch import AssignmentsMessage
from api.types.objects import Meta, Task
from api.types.secret import Dependency
from api.types.wireguard import WireGuardPlan
from worker.agent.assignments import combine_messages
from worker.agent.tasks import network_change
from worker.engine.networks.overlay.state import OverlayState

IDS = st.sampled_from("ab")
VERSIONS = st.integers(0, 9)
SERVICES = st.builds(OverlayService, network_id=IDS, id=IDS, name=VERSIONS.map(str))


@st.composite
def messages(draw):
    def change(objects, key=lambda each: each.id):
        """As from a dispatcher: no object is both updated and removed."""
        chosen = draw(st.lists(st.tuples(objects, st.booleans()), unique_by=lambda pair: key(pair[0]), max_size=2))
        return [resource for resource, stays in chosen if stays], [
            key(resource) for resource, stays in chosen if not stays
        ]

    tasks = change(st.builds(Task, id=IDS, slot=VERSIONS))
    services = change(SERVICES, lambda each: each.key)
    dependencies = change(st.builds(Dependency, id=IDS, meta=st.builds(Meta, version=VERSIONS)))
    networks = [
        Overlay(id=object_id, name="", vni=draw(VERSIONS), pools=[], local="")
        for object_id in sorted(draw(st.sets(IDS)))
    ]
    return AssignmentsMessage(
        complete=False,
        sequence=0,
        index=draw(VERSIONS),
        update_tasks=tasks[0],
        remove_tasks=tasks[1],
        update_networks=networks,
        remove_networks=draw(st.sampled_from([[], [], [], ["a"]])) if not networks else [],
        update_services=services[0],
        remove_services=services[1],
        update_dependencies=dependencies[0],
        remove_dependencies=dependencies[1],
        wireguard=draw(st.none() | st.builds(WireGuardPlan, version=VERSIONS.map(str))),
    )


def as_sent(drawn):
    """A dispatcher sends services only of networks that the node has."""
    known = set()
    for message in drawn:
        known = (known - set(message.remove_networks)) | {network.id for network in message.update_networks}
        yield replace(
            message, update_services=[service for service in message.update_services if service.network_id in known]
        )


def state_after(stream):
    overlays, tasks, dependencies, plan = OverlayState(), {}, {}, None
    for message in stream:
        overlays.apply(network_change(message))
        for known, update, remove in (
            (tasks, message.update_tasks, message.remove_tasks),
            (dependencies, message.update_dependencies, message.remove_dependencies),
        ):
            assert not {resource.id for resource in update} & set(remove)
            known |= {resource.id: resource for resource in update}
            for key in remove:
                known.pop(key, None)
        plan = message.wireguard or plan
    return overlays.index, overlays.networks, overlays.services, tasks, dependencies, plan


@settings(max_examples=300)
@given(st.lists(messages(), min_size=2, max_size=6), st.integers(0, 2))
def test_combined_messages_lead_to_the_same_state(drawn, applied) -> None:
    stream = list(as_sent(drawn))
    fewer = combine_messages(stream[applied:])
    assert state_after([*stream[:applied], *fewer]) == state_after(stream)
    assert len(fewer) <= 1 + 2 * sum(bool(message.remove_networks) for message in stream)


def test_a_complete_message_and_the_removal_of_a_network_stay_separate() -> None:
    service = OverlayService(network_id="net", id="web", name="web")
    stream = [
        AssignmentsMessage(complete=True, sequence=0, index=1),
        AssignmentsMessage(complete=False, sequence=1, index=2, update_services=[service]),
        AssignmentsMessage(complete=False, sequence=2, index=3, remove_networks=["net"]),
        AssignmentsMessage(complete=False, sequence=3, index=4, update_services=[service]),
    ]
    assert combine_messages(stream) == stream


def test_every_field_of_a_message_has_a_rule() -> None:
    """A new field needs one in `_merge_messages` and in `messages` above, or a busy node loses its earlier value."""
    changes = {
        f"{verb}_{kind}" for verb in ("update", "remove") for kind in ("tasks", "networks", "services", "dependencies")
    }
    assert set(AssignmentsMessage.__struct_fields__) == changes | {"complete", "sequence", "index", "more", "wireguard"}
