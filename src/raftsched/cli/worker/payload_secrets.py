"""Finds the secrets in a shell job's payload, which its output may repeat without their names, as `set -x` does."""

from collections.abc import Iterator, Mapping
from itertools import islice

from raftsched.common import masking, secret_forms


def secrets_of(command: str, env: Mapping[str, str], stdin: str) -> tuple[bytes, ...]:
    """Returns the byte strings to mask in the command's output."""
    found = dict.fromkeys(_found_in(command, env, stdin))
    secrets = (one for one in found if masking.SHORTEST_VALUE <= len(one) <= masking.LONGEST_SECRET)
    return tuple({form for secret in islice(secrets, masking.MOST_VALUES) for form in masking.written_forms(secret)})


def _found_in(command: str, env: Mapping[str, str], stdin: str) -> Iterator[str]:
    # These names are not prose, so they count like those of variables: --api-key as _API_KEY.
    for name, value in (*env.items(), *secret_forms.named_values(command)):
        variable = name.upper().replace("-", "_")
        if secret_forms.has_hint(name, value) and masking.mask_value(variable, value) == masking.MASK:
            yield value
    for text in (command, *env.values(), stdin):
        yield from secret_forms.secrets_in(text)
