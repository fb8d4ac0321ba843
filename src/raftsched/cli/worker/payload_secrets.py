"""Finds the secrets in a shell job's payload, which its output may repeat without their names, as `set -x` does.

They are masked in the result too, which programs read. So a value counts only if its name leaves no doubt.
"""

from collections.abc import Iterator, Mapping
from itertools import islice

from raftsched.common import masking, secret_forms


def secrets_of(command: str, env: Mapping[str, str], stdin: str) -> tuple[bytes, ...]:
    """Returns the byte strings to mask in the command's output."""
    found = dict.fromkeys(_found_in(command, env, stdin))
    secrets = (one for one in found if masking.SHORTEST_VALUE <= len(one) <= masking.LONGEST_SECRET)
    return tuple({form for secret in islice(secrets, masking.MOST_VALUES) for form in masking.written_forms(secret)})


def _found_in(command: str, env: Mapping[str, str], stdin: str) -> Iterator[str]:
    doubtful = set()
    for name, value in (*env.items(), *secret_forms.named_values(command), *secret_forms.named_values(stdin)):
        if secret_forms.is_named_as_secret(name, value):
            yield value
        else:
            doubtful.add(value)
    for text in (command, *env.values(), stdin):
        yield from (one for one in secret_forms.secrets_in(text) if one not in doubtful)
