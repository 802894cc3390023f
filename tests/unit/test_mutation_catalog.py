"""A change of the product that outdates a mutation shows at once, and not only when the mutations run."""

import pytest

from lab.paths import ROOT
from tests.mutations.catalog import MUTATIONS


@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.name)
def test_the_old_text_occurs_once_and_the_new_one_compiles(mutation):
    compile(mutation.applied_to((ROOT / mutation.file).read_text()), mutation.file, "exec")
