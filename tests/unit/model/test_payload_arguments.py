"""The filter `arguments` compares whole values, however a sender has encoded them."""

import json
from datetime import date
from decimal import Decimal
from uuid import UUID

import pytest
from kombu.utils import json as kombu_json

from raftsched.celery import messages
from raftsched.model.payload_arguments import Arguments
from raftsched.model.sliced_json import SLICE_LENGTH

ID = UUID("12345678-1234-4678-9234-567812345678")
DJANGO = {"id": "a", "args": [7], "kwargs": {"id": 8}, "backend": "default", "priority": 0, "enqueued_at": None}


def celery(body: object, content_type: str = "application/json") -> str:
    message = {"body": kombu_json.dumps(body), "content-type": content_type, "headers": {"id": "a"}, "properties": {}}
    return messages.encode(message)[0].decode()


CASES = [
    ('{"id": 4711}', "id=4711 id=4711.0 id=4.711e3", 'id=471 id=47110 id=04711 id="4711" ID=4711 d=4711 id=-4711'),
    ('{"id": "4711"}', 'id=4711 id="4711"', "id=4711.0"),
    ('{"id": 4.711E+3, "x": 1e-07, "z": -0.0}', "id=4711 x=0.0000001 z=0", "id=4.711"),
    ('{"id": 9007199254740993}', "id=9007199254740993", "id=9007199254740992"),
    (f'{{"id": {10**40 + 1}, "x": 1e{10**30}, "y": {"1" * 5_000}}}', f"id={10**40 + 1}", f"id={10**40} x=1 y=1"),
    ('{"a": true, "b": 1, "c": null, "d": ""}', 'a=true b=1 c=null d=""', 'a=1 b=true c="null" e=null c="" d=null'),
    (r'{"t\u006f": "\u004d\u00fcller\/\ud83d\ude00"}', "to=Müller/😀", "to=müller/😀 to=Müller"),
    (
        '{"a": {"id": 1}, "b.c": 2, "d": [{"id": 3}, {"id": 4}]}',
        "a.id=1 b.c=2 d.1.id=4 d.*.id=4",
        "id=1 d.0.id=4 d.2=4",
    ),
    (r'{"note": "\"id\": 1", "ids": [1]}', "ids.*=1", "id=1 ids=1"),
    ('{"id": 1, "args": [2], "kwargs": {"id": 3, "x": 4}}', "id=1 0=2 x=4 kwargs.id=3", "id=3"),
    ('[1, "a"]', "0=1 1=a *=a", "1=1 -1=a"),
    ("4711", "0=4711", "id=4711"),
    (json.dumps(DJANGO), "0=7 args.0=7 id=8 kwargs.id=8", "id=a priority=0"),
    (
        celery([[7, ID], {"sum": Decimal("1.5"), "on": date(2030, 1, 2)}, {}]),
        f"0=7 1={ID} sum=1.5 on=2030-01-02",
        "1=7",
    ),
    (celery([[], {}, {"chain": [{"kwargs": {"id": 1}}]}]), "", "id=1 id=a headers.id=a"),
    (celery({"id": "a", "args": [7], "kwargs": {"x": 8}}), "0=7 x=8", "id=a"),
    (celery([[7], {}, {}], "application/x-python-serialize"), "", "0=7"),
    ('{"id": 1', "", "id=1"),
    ("[" * 100_000 + "1", "", "0=1"),
    (json.dumps({"rest": "x" * 65_515, "id": 4711}), "id=4711", "id=47"),
]


@pytest.mark.parametrize(("payload", "equal", "different"), CASES, ids=range(len(CASES)))
def test_only_the_whole_value_of_the_named_argument_matches(payload: str, equal: str, different: str) -> None:
    def matches(pair: str) -> bool:
        return Arguments(dict([pair.split("=")]), lambda _: None).are_in(payload.encode())

    assert [*filter(matches, f"{equal} {different}".split())] == equal.split()


def test_a_large_payload_is_parsed_in_short_pieces_and_only_if_it_may_match() -> None:
    payload, work = json.dumps({"rest": [0, {}] * 5_000, "id": 4711}).encode(), list[int]()
    assert not Arguments({"id": "4712"}, work.append).are_in(payload)
    assert not work
    assert Arguments({"id": "4711"}, work.append).are_in(payload)
    assert max(work) <= SLICE_LENGTH < len(payload) <= sum(work)
