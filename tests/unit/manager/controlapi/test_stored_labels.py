"""A label that an earlier release has accepted does not block other changes of its service."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.swarm import Mount
from manager.controlapi import validate
from tests.support.controlapi import spec


def test_a_login_in_an_s3_location_is_refused_only_when_it_is_new() -> None:
    labels = {
        "shoal.backup": "@daily",
        "shoal.backup.secret": "restic",
        "shoal.backup.repository": "s3:https://ann:word@s3.example.com/bucket",
    }
    stored = replace(spec(mounts=[Mount(source="data", target="/data")]), labels=labels)
    assert validate.service_spec(replace(stored, labels=labels | {"a": "b"}), stored).labels == labels | {"a": "b"}
    with pytest.raises(InvalidArgument, match="has a user or password"):
        validate.service_spec(stored, spec())
