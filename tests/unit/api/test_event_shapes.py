"""Events as older clients know them."""

from api.types.event import EventActor, EventMessage


def test_how_long_a_container_ran_is_reported_from_125_on() -> None:
    actor = EventActor(id="a", attributes={"exitCode": "0", "execDuration": "5"})
    event = EventMessage(type="container", action="die", actor=actor, time=1, time_ns=1)
    assert event.adapt_to_version((1, 25)) is event
    assert event.adapt_to_version((1, 24)).actor.attributes == {"exitCode": "0"}
    assert event.actor is actor
    assert "execDuration" in actor.attributes
