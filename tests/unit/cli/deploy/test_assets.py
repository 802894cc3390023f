"""The plan's check of the directories in `shoal.assets`."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from api.errors import Forbidden
from api.types.image import MissingDirectories
from cli.swarm.deploy.checks.assets import find_warnings
from cli.swarm.deploy.translate.lookups import ImageLookups
from tests.support.controlapi import spec

IMAGE, REFUSAL = Mock(id="sha256:app"), Forbidden("your role does not allow this")


@pytest.mark.parametrize(
    ("responses", "count"), [([IMAGE, MissingDirectories(paths=["/www"])], 1), ([IMAGE, REFUSAL], 0), ([REFUSAL], 0)]
)
def test_a_user_who_may_not_look_into_the_image_gets_a_plan_without_the_warning(responses, count: int) -> None:
    client = Mock(get=Mock(side_effect=responses))
    assert len(find_warnings(ImageLookups(client), replace(spec(), labels={"shoal.assets": "/www"}))) == count
