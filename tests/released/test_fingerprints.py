"""A repeated request has the fingerprint that each release stored, whichever protobuf library runs."""

import random
import sys
from functools import cache

from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.internal import api_implementation
from google.protobuf.message import Message

from raftsched.inputs.canonical import canonical_bytes
from raftsched.v1 import job_pb2
from tests.released import fingerprints
from tests.released.releases import PREVIOUS, RELEASES, Released, output_of

TEXTS = ["", "a", "ab", "abc", "B", "é", "\U0001f600", "\uffff", "x" * 200]
VALUES = {
    Field.CPPTYPE_BOOL: [False, True],
    Field.CPPTYPE_DOUBLE: [0.0, 0.1, -2.5, float("inf")],
    Field.CPPTYPE_ENUM: [0, 1, 2],
    Field.CPPTYPE_INT32: [0, 127, 128, -1],
    Field.CPPTYPE_INT64: [0, 1 << 40, -(1 << 63)],
    Field.CPPTYPE_STRING: TEXTS,
    Field.CPPTYPE_UINT32: [0, 300, (1 << 32) - 1],
    Field.CPPTYPE_UINT64: [0, 1, (1 << 64) - 1],
}
JOBS = [
    {"run_at": "2030-01-01T00:00:00Z", "name": "n", "labels": {"a": "1", "ab": "2"}, "priority": 7},
    {"run_at": "2020-01-01T00:00:00Z", "retry": {"multiplier": 1.5, "jitter": 0.5, "non_retryable_errors": ["B", "A"]}},
    {"cron": {"expression": "H 2 * * mon-fri", "time_zone": "Europe/Berlin"}, "jitter": "60s", "tenant": "é"},
    {"cron": {"expression": "@every 90s"}, "run_timeout": "5s"},
    {"cron": {"expression": "@daily"}, "overlap": "OVERLAP_POLICY_QUEUE"},
    {"interval": {"every": "90s", "start": "2030-01-01T00:00:00Z", "end": "2031-01-01T00:00:00Z"}},
    {"dependencies": {"job_ids": [1, 2]}},
]


@cache
def fields_of(release: Released) -> set[str]:
    api = release.document("surface")["api"]
    return {f"{key.split()[1]}.{field[0]}" for key, field in api.items() if key.startswith("field ")}


def knows(release: Released, field: Field) -> bool:
    return not field.full_name.startswith("raftsched.") or field.full_name in fields_of(release)


def fill(message: Message, rng: random.Random, release: Released) -> None:
    """Sets about half of the fields that the release has."""
    for field in message.DESCRIPTOR.fields:
        if not knows(release, field) or rng.random() < 0.4:
            continue
        present = getattr(message, field.name)
        if field.message_type is None:
            values = [text.encode() for text in TEXTS] if field.type == Field.TYPE_BYTES else VALUES[field.cpp_type]
            if field.is_repeated:
                present.extend(rng.choices(values, k=3))
            else:
                setattr(message, field.name, rng.choice(values))
        elif field.message_type.GetOptions().map_entry:
            present.update({key: rng.choice(TEXTS) for key in rng.sample(TEXTS, 5)})
        else:
            for inner in [present.add(), present.add()] if field.is_repeated else [present]:
                inner.SetInParent()
                fill(inner, rng, release)


def requests(release: Released) -> list[Message]:
    """Returns random requests for each method that takes a request_id."""
    rng, made = random.Random(1), []
    for key, method in release.document("surface")["api"].items():
        if key.startswith("method "):
            descriptor = descriptor_pool.Default().FindMessageTypeByName(method[0][1:])
            key_field = descriptor.fields_by_name.get("request_id")
            for _ in range(20 if key_field and knows(release, key_field) else 0):
                made.append(message_factory.GetMessageClass(descriptor)())
                fill(made[-1], rng, release)
                made[-1].request_id = "id"
    return made


def test_canonical_bytes_decode_to_the_same_message() -> None:
    for request in requests(PREVIOUS):
        assert type(request).FromString(canonical_bytes(request)) == request


def test_fingerprints_are_those_of_each_release() -> None:
    all_lines, stored = "", []
    for release in RELEASES:
        messages = [*requests(release), *(json_format.ParseDict(job, job_pb2.Job(handler="h")) for job in JOBS)]
        lines = "".join(f"{message.DESCRIPTOR.full_name} {message.SerializeToString().hex()}\n" for message in messages)
        printed = release.run("-m", fingerprints.__name__, given=lines).split()
        assert len(printed) == len(messages) > 200
        assert list(map(fingerprints.fingerprint, lines.splitlines())) == printed, str(release)
        all_lines += lines
        stored += printed
    # The two implementations order the entries of a map differently.
    other = "python" if api_implementation.Type() == "upb" else "upb"
    choice = f"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION={other}"
    assert output_of("env", choice, sys.executable, "-m", fingerprints.__name__, given=all_lines).split() == stored
