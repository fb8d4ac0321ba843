"""Settings for all tests."""

from hypothesis import settings

# Property tests are seeded and have no deadlines. `--hypothesis-profile default` tries new examples.
settings.load_profile("ci")
