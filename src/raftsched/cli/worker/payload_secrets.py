"""Finds the secrets in a shell job's payload, which its output may repeat without their names, as `set -x` does."""

import re
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import NamedTuple

from raftsched.common import masking, secret_forms

# Neither a word nor a number, so an ordinary result does not contain it by chance.
_DISTINCT = re.compile(r"(?=.*[A-Za-z])(?=.*[^A-Za-z_./ -]).{8,}", re.DOTALL)
# Nor is it a name or an address.
_GENERATED = re.compile(r"(?!.*://)(?:(?=.*[a-z])(?=.*[A-Z])(?=.*[0-9])\S{8,}|[0-9a-f]{40,})")


class PayloadSecrets(NamedTuple):
    """The byte strings to mask. Programs read a result, so it loses only the `certain` ones."""

    certain: tuple[bytes, ...]
    likely: tuple[bytes, ...]


def secrets_of(command: str, env: Mapping[str, str], stdin: str) -> PayloadSecrets:
    named = [*env.items(), *secret_forms.named_values(command), *secret_forms.named_values(stdin)]
    hinted = [value for name, value in named if _is_likely(name, value)]
    in_forms = [one for text in (command, *env.values(), stdin) for one in secret_forms.secrets_in(text)]
    undoubted = {value for name, value in named if secret_forms.is_named_as_secret(name, value)}
    undoubted |= {*in_forms} - {value for _, value in named}
    found = [*hinted, *in_forms]
    certain = (one for one in found if (_DISTINCT if one in undoubted else _GENERATED).fullmatch(one))
    return PayloadSecrets(_forms_of(certain), _forms_of(found))


def _is_likely(name: str, value: str) -> bool:
    if not secret_forms.has_hint(name, value):
        return False
    # These names are not prose, so they count like those of variables: --api-key as __API_KEY.
    variable = name.upper().replace("-", "_")
    return bool(_GENERATED.fullmatch(value)) or masking.mask_value(variable, value) == masking.MASK


def _forms_of(values: Iterable[str]) -> tuple[bytes, ...]:
    secrets = (one for one in dict.fromkeys(values) if masking.SHORTEST_VALUE <= len(one) <= masking.LONGEST_SECRET)
    return tuple({form for secret in islice(secrets, masking.MOST_VALUES) for form in masking.written_forms(secret)})
