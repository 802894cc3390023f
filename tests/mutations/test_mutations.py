"""Each mutation of the catalog makes its test fail."""

import shutil

import pytest

from tests.mutations.catalog import MUTATIONS
from tests.mutations.sourcecopy import SourceCopy


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    directory = tmp_path_factory.mktemp("mutations")
    yield SourceCopy(directory)
    shutil.rmtree(directory)


@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.name)
def test_a_default_test_catches_the_mutation(source, mutation):
    before = source.run(mutation.test)
    assert before.outcomes == ["passed"], f"the test must pass without the mutation\n{before.output}"
    with source.mutated(mutation):
        after = source.run(mutation.test)
    assert after.outcomes == ["failure"], f"the test misses the loss of {mutation.loses}\n{after.output}"
    assert mutation.fails_with in after.message, f"the test fails for another reason\n{after.output}"
