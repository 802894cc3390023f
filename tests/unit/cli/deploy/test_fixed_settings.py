"""An edit of an existing volume or network cannot be applied, so it is refused. What runs keeps deploying."""

import pytest

from api.types.network import IPAM, Network
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.checks import fixedsettings
from cli.swarm.deploy.notes import digest_note
from tests.unit.data.stacks import mounting, translated

OLD, NEW = ({"type": "none", "o": "bind", "device": f"/srv/{name}"} for name in ("old", "new"))
SMALL, LARGE = ({"type": "tmpfs", "device": "tmpfs", "o": f"size={size}"} for size in ("1m", "9m"))
BACK = Network(
    name="back",
    id="1",
    created="",
    scope="swarm",
    driver="overlay",
    ipam=IPAM(),
    internal=False,
    attachable=True,
    containers={},
    options={},
    labels={},
)


def stack_with(options, **keys):
    declared = {"name": "rows", **keys} | ({"driver_opts": options} if options else {})
    return translated("s", {"services": {"db": mounting("rows")}, "volumes": {"rows": declared}})


def is_refused(wanted, *, present=None, removed=None, path="", exists=True, **keys):
    def specs(options):
        return [] if options is None else [service.spec for service in stack_with(options).services]

    volumes = [SwarmVolume(name="rows", node="m1", node_id="1", path=path)] * exists
    stack = stack_with(wanted, **keys)
    return bool([*fixedsettings.find_volume_refusals(stack, specs(present), lambda: specs(removed), lambda: volumes)])


def test_other_options_of_an_existing_volume_are_refused():
    assert is_refused(NEW, present=OLD, path="/srv/old")
    assert is_refused(NEW, present={})
    assert is_refused({}, present=OLD, path="/srv/old")
    assert is_refused(LARGE, present=SMALL)
    assert is_refused(LARGE, removed=SMALL)
    assert is_refused(NEW, path="/srv/old"), "Compose has created it"


def test_options_that_apply_or_already_run_are_accepted():
    assert not is_refused(NEW, present=OLD, exists=False)
    assert not is_refused(OLD, path="/srv/old")
    assert not is_refused(SMALL, removed=SMALL)
    assert not is_refused({}, present=OLD, path="/srv/old", external=True)
    # An earlier release has accepted the edit.
    assert not is_refused(NEW, present=NEW, path="/srv/old")
    assert not is_refused(OLD, present=NEW, path="/srv/old")
    assert not is_refused({}, present=NEW)


def test_a_file_without_new_options_costs_no_request():
    for options, present in (({}, []), (OLD, [stack_with(OLD).services[0].spec])):
        assert not [*fixedsettings.find_volume_refusals(stack_with(options), present, pytest.fail, pytest.fail)]


def test_another_setting_of_a_network_is_refused_unless_an_earlier_release_has_accepted_it():
    def refusals(known=(), **keys):
        document = {"services": {"db": {"image": "app", "networks": {"back": None}}}, "networks": {"back": keys}}
        return [*fixedsettings.find_network_refusals(translated("s", document), [BACK], known)]

    (text,) = refusals(internal=True)
    assert "another setting for internal" in text
    assert not refusals()
    assert not refusals(internal=True, name="back_2")
    warned = digest_note("network back: keeps its settings, which cannot change; rename it")
    assert not refusals([warned], internal=True)
