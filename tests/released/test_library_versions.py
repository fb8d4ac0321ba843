"""An installed wheel computes the same states under the lowest and the newest supported Python and libraries."""

import pytest

from tests.released.library_versions import differences, sample_of_golden_logs


@pytest.mark.soak
def test_their_versions_change_no_digest_and_no_row() -> None:
    assert not list(differences(3, sample_of_golden_logs(every=4)))
