"""The SDK's source of random numbers.

The `random` module's own generator belongs to the application, which may have seeded it. The SDK's threads would change
its sequence, and equally seeded processes would retry in step. This generator has no state, so forks differ too.
"""

import random

_generator = random.SystemRandom()
uniform = _generator.uniform
randrange = _generator.randrange
