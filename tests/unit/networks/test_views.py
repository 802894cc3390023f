"""What clients see of the networks of a container that does not run."""

from api.types.endpoint import EndpointSettings
from worker.engine.networks.sandbox import views


def test_aliases_on_a_network_that_was_removed_are_still_those_of_the_user() -> None:
    wish = EndpointSettings(aliases=["x"])
    found = views.stopped_endpoint(None, wish, ["web", "0123456789ab", "web"], ran=True)
    assert (found.aliases, found.requested_aliases, found.network_id) == (["x"], ["x"], "")
