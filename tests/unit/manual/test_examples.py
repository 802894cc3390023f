"""The guides take their snippets from the examples, which tests/site deploys."""

import re

import pytest
import yaml

from lab.paths import ROOT


def select_keys(document, snippet):
    """Returns the part of the document that has the snippet's keys."""
    if not isinstance(snippet, dict) or not isinstance(document, dict):
        return document
    return {key: select_keys(value, snippet[key]) for key, value in document.items() if key in snippet}


@pytest.mark.parametrize("guide", ["availability", "https", "schedule", "secrets", "volumes"])
def test_the_snippets_of_a_guide_are_parts_of_their_example(guide):
    page = (ROOT / "docs/guides" / f"{guide}.md").read_text()
    snippets = re.findall(r"```yaml\n# From (examples/\S+)\n(.*?)```", page, re.DOTALL)
    assert snippets
    for path, text in snippets:
        # The guides show the default of each variable.
        example = re.sub(r"\$\{\w+:-(.*?)\}", r"\1", (ROOT / path).read_text())
        snippet = yaml.safe_load(text)
        assert select_keys(yaml.safe_load(example), snippet) == snippet


def test_the_health_check_of_the_shops_database_names_an_existing_role():
    """The check runs as root. It also passes with that role, but PostgreSQL then logs an error each time."""
    services = yaml.safe_load((ROOT / "examples/shop/compose.yaml").read_text())["services"]
    assert "-U postgres" in " ".join(services["db"]["healthcheck"]["test"])
