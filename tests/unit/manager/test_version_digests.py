"""Equal specs have one digest, and those that release 0.7.0 has stored stay valid."""

import msgspec

from api.types.objects import Service
from api.types.readiness import ServedVersion
from api.types.swarm import ServiceSpec, TaskSpec
from manager.startup import versions

DIGEST_OF_0_7_0, ROUTED_DIGEST_OF_0_7_0 = (
    "3a9ca91b631f7dcb219a281e4ed5ed71ce5d4fd03c16bab473b52afddd19c10d",
    "cf55f4807b50f13e",
)


def make_spec(**mount):
    encoded = msgspec.json.encode({"ContainerSpec": {"Image": "db", "Mounts": [{"Target": "/data", **mount}]}})
    labels = {"shoal.http.host": "a.example.com", "shoal.http.port": "80"}
    return ServiceSpec(task_template=msgspec.json.decode(encoded, type=TaskSpec), labels=labels)


def test_a_default_that_is_written_out_makes_no_new_version():
    specs = [make_spec(), make_spec(Type="volume"), make_spec(Type="tmpfs")]
    short, long, other = (versions.digest_of(spec.task_template) for spec in specs)
    assert short == long != other
    short, long, other = map(versions.routed_digest_of, specs)
    assert short == long != other


def test_the_digests_of_release_0_7_0_are_recognized():
    spec = make_spec(Type="volume")
    assert versions.digest_of(spec.task_template) != DIGEST_OF_0_7_0
    started = Service(id="s", spec=spec, started_digest=DIGEST_OF_0_7_0, served_digest=ROUTED_DIGEST_OF_0_7_0)
    assert versions.is_recorded_as_started(started, spec.task_template)
    assert not versions.is_unproven(started, [])
    served = Service(id="s", spec=spec, served=ServedVersion(digest=DIGEST_OF_0_7_0, spec_version=1))
    assert versions.has_version_served(served, [], 0)
