"""What a provenance tells of a build, and what it keeps to itself."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from api.types.build import BuildInputs
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.provenance import (
    DEFAULT_SCANNER,
    BuildMetadata,
    Material,
    ProvenanceOptions,
    build_provenance,
    parse_options,
)

BASE = Material("pkg:docker/alpine@3.17?platform=linux%2Famd64", "sha256", "a" * 64)
REPOSITORY = "https://host/x.git#v1"
STORY = BuildMetadata(
    name="ref",
    frontend="dockerfile.v0",
    options={
        "build-arg:A": "b",
        "target": "t",
        "filename": "Dockerfile",
        "platform": "linux/amd64",
        "vcs:revision": "r",
    },
    locations={"context": "context", "dockerfile": "dockerfile"},
    source=SourceInfo(filename="Dockerfile", data=b"FROM alpine"),
    taken=BuildInputs(secrets={"key": True, "maybe": False}, network=True),
    images=[BASE],
    started_ns=10**9,
    finished_ns=2 * 10**9,
)


def provenance_of(wish: ProvenanceOptions, story: BuildMetadata = STORY) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(build_provenance(wish, story).predicate)
    return found


@pytest.mark.parametrize(
    ("options", "found"),
    [
        ({}, ProvenanceOptions()),
        ({"attest:provenance": "mode=min,inline-only=true"}, ProvenanceOptions()),
        ({"attest:provenance": "disabled=true", "attest:sbom": "disabled=true"}, ProvenanceOptions()),
        ({"attest:provenance": "type=provenance"}, ProvenanceOptions(provenance=True)),
        (
            {"attest:provenance": "mode=min,builder-id=us"},
            ProvenanceOptions(provenance=True, whole=False, builder="us"),
        ),
        ({"attest:sbom": ""}, ProvenanceOptions(scanner=DEFAULT_SCANNER)),
        ({"attest:sbom": "type=sbom,generator=own"}, ProvenanceOptions(scanner="own")),
    ],
)
def test_provenance_options_are_parsed(options: dict[str, str], found: ProvenanceOptions) -> None:
    assert parse_options(options) == found


def test_minimal_provenance_omits_arguments_and_secrets() -> None:
    short, whole = (
        provenance_of(ProvenanceOptions(provenance=True, whole=is_full))["invocation"]["parameters"]
        for is_full in (False, True)
    )
    assert short["args"] == {"target": "t"}
    assert "secrets" not in short
    assert whole["args"] == {"build-arg:A": "b", "target": "t"}
    assert whole["secrets"] == [{"id": "key"}, {"id": "maybe", "optional": True}]


def test_both_provenance_versions_have_the_same_facts() -> None:
    old, new = (provenance_of(ProvenanceOptions(provenance=True, version=version)) for version in ("v0.2", "v1"))
    assert old["materials"] == new["buildDefinition"]["resolvedDependencies"] == [BASE.as_json()]
    assert old["metadata"]["buildStartedOn"] == new["runDetails"]["metadata"]["startedOn"] == "1970-01-01T00:00:01Z"
    assert old["metadata"]["https://mobyproject.org/buildkit@v1#metadata"]["vcs"] == {"revision": "r"}
    assert old["invocation"]["configSource"] == {"entryPoint": "Dockerfile"}


def test_a_build_of_a_repository_is_complete() -> None:
    taken = BuildInputs(repositories={REPOSITORY: "c" * 40})
    story = replace(STORY, locations={"context": REPOSITORY, "dockerfile": REPOSITORY}, taken=taken)
    found = provenance_of(ProvenanceOptions(provenance=True), story)
    assert found["invocation"]["configSource"] == {
        "uri": REPOSITORY,
        "digest": {"sha1": "c" * 40},
        "entryPoint": "Dockerfile",
    }
    assert found["metadata"]["completeness"]["materials"] is True
    assert found["metadata"]["https://mobyproject.org/buildkit@v1#hermetic"] is True
    assert provenance_of(ProvenanceOptions(provenance=True))["metadata"]["completeness"]["materials"] is False
