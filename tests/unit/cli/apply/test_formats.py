"""Tests the JSON, TOML and YAML readers: their hints for common mistakes, and their size limits."""

import json
import tracemalloc
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.cli.apply import documents, outline, yaml_reader
from raftsched.cli.printing.exit_codes import Failure
from raftsched.cli.workflows.file import parse_workflow
from tests.unit.cli.apply.support import JOB, quietly, read, refusal
from tests.unit.pages import ROOT

JSON = """{"jobs": {
  "trim": {"handler": "logs.trim", "every": "1d", "labels": {"tier": 1.10, "paged": true}, "payload": {
    "days":14, "many": 1e3, "note": "🎉 \\u00e9\\/ // stays, ]", "none": null, "<<": {"no": "12:30"}
  }}
}}"""
PAYLOAD = {"days": 14, "many": 1000.0, "note": "🎉 é/ // stays, ]", "none": None, "<<": {"no": "12:30"}}


def job_with(payload: str) -> str:
    return '{"jobs": {"é": {"handler": "h", "every": "5m", "payload": ' + payload + "}}}"


@pytest.mark.parametrize("indent", ["  ", "\t"])
@pytest.mark.parametrize("suffix", [".json", ".JSON", ".yaml", ""])
def test_json_gives_the_same_result_under_any_name(suffix: str, indent: str) -> None:
    (job,) = quietly(JSON.replace("  ", indent), suffix)
    assert (job.name, job.labels, job.payload) == ("trim", {"tier": "1.10", "paged": "true"}, PAYLOAD)


@pytest.mark.parametrize("has_libyaml", [True, False])
@pytest.mark.parametrize(
    ("written", "value", "cause"),
    [
        (r'"\ud83c\udf89"', "🎉", "YAML has no surrogate pairs"),
        ('"a\x85"', "a\x85", "YAML takes the character U+0085 for a line break"),
        ('"a \u2028 b"', "a \u2028 b", "YAML takes the character U+2028 for a line break"),
    ],
)
def test_json_that_yaml_would_misread_needs_its_suffix(
    monkeypatch: pytest.MonkeyPatch, written: str, value: str, cause: str, has_libyaml: bool
) -> None:
    if not has_libyaml:
        monkeypatch.delattr(yaml, "CBaseLoader")
    assert quietly(job_with(written), ".json")[0].payload == value
    assert cause in refusal(job_with(written), "")
    assert refusal(job_with(written), "").endswith("JSON one named *.json")


@pytest.mark.parametrize("payload", ['{"n": 14 // two\n}', '{"n": 14// two\n}', '{\n// "n": 1,\n"m": 2}', "[1 /*x*/]"])
def test_a_comment_in_json_never_becomes_data(payload: str) -> None:
    assert "JSON has no comments" in refusal(job_with(payload), ".json")
    for suffix in ("", ".jsonc"):
        assert "is not a YAML comment" in refusal(job_with(payload), suffix)


@pytest.mark.parametrize("head", ["", 'application = "shop"\n', "# Note: TOML\n"])
def test_toml_needs_its_suffix(head: str) -> None:
    text = f'{head}[jobs.a]\nhandler = "h"\nevery = "5m"\n'
    assert quietly(text, ".TOML") == quietly(JOB)
    assert "TOML needs a file named *.toml" in refusal(text, ".conf")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "{\n'jobs': {}} // none",
            "2: not JSON: Expecting property name enclosed in double quotes; write keys and text in",
        ),
        ('{"jobs": {"a": {"payload": None}}}', "1: not JSON: Expecting value; write keys and text in straight"),
        ('{"jobs": {"a": {"payload": NaN}}}', "not JSON: NaN is not a JSON number"),
        ('{"jobs": {\n"a": {"x-": 1},\n"a": {}}}', "the key 'a' has two values"),
        ('{"jobs": {"a": {"handler": "h",\n"every": null}}}', "jobs.a.every: has no value"),
        (JOB, "1: not JSON: Expecting value; write keys and text in straight double quotes; YAML needs a file named"),
        (" \n", "the file is empty"),
        ("```json\n{}\n```", "the file begins with a Markdown code fence"),
    ],
)
def test_a_mistake_in_json_is_not_taken_for_yaml(text: str, message: str) -> None:
    assert refusal(text, ".json").startswith(message)


@pytest.mark.parametrize(
    "payload",
    [
        """{'q': '5" disk', 'limit': None, 'r': '3" disk'}""",
        "{'limit': None # none\n}",
        "{'n': 5// five\n}",
        "['a', NaN]",
        "[1 2 3]",
        r"'caf\u00e9'",
        "{'n': 5 /* five */}",
    ],
)
def test_invalid_json_is_never_read_as_yaml(payload: str) -> None:
    assert "not JSON" in refusal(
        "{'jobs': {'a': {'handler': 'h', 'every': '5m', 'payload': " + payload + "}}}", ".json"
    )


@pytest.mark.parametrize("key", ["//old", ";old"])
@pytest.mark.parametrize("template", ["x-jobs: &jobs JOBS", "x-t: {a: {payload: &jobs JOBS}}"])
def test_a_commented_out_job_is_refused_through_an_alias_too(key: str, template: str) -> None:
    jobs = f"{{{key}: {{handler: h, every: 5m}}}}"
    assert "is not a YAML comment" in refusal(template.replace("JOBS", jobs) + "\njobs: *jobs\n")


@pytest.mark.parametrize("suffix", [".json", ""])
@pytest.mark.parametrize("number", ["NaN", "Infinity", "-Infinity"])
def test_a_number_that_json_lacks_does_not_become_text(number: str, suffix: str) -> None:
    assert f"{number} is not a JSON number" in refusal(job_with(f"[{number}]"), suffix)


def test_a_trailing_comma_in_json_is_named() -> None:
    assert "comma" in refusal('{"jobs": {},\n}', ".json")


def test_yaml_in_braces_stays_yaml() -> None:
    assert quietly('{"jobs": {a: {handler: h, every: 5m}}}', "") == quietly(JOB)


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("payload:\n      größe: #sales", "6: jobs.a.payload.größe: has no value; # begins a comment"),
        ("payload:\n      - #sales", "6: jobs.a.payload[0]: has no value; # begins a comment"),
        ("payload: {greeting: Dear all, friends}", "5: jobs.a.payload.friends: has no value; within braces, put text"),
        ("payload: {room:7}", '5: jobs.a.payload."room:7": has no value; write a colon and a blank'),
        ("labels:\n      room:\n      floor: 2", "6: jobs.a.labels.room: has no value; give it one"),
        ("retry: {max_attempts:5}", '5: jobs.a.retry."max_attempts:5": has no value; write a colon and a blank'),
        ("retry:\n      max_attempts:5", "not one value; write a blank after each colon"),
        ("exclude:\n      -x", "must be a list; write a blank after each dash"),
        ("queue:mail\n    tenant: t", "write a blank after the colon"),
        ("// queue: mail", "5: '// queue' is not a YAML comment"),
        ("retry:\n\tjitter: 1", "indent with spaces"),
        ("payload: Note: done", "put a value in quotes"),
    ],
)
def test_a_common_yaml_mistake_gets_a_hint(lines: str, message: str) -> None:
    assert message in refusal(f"{JOB}    {lines}\n")


@pytest.mark.parametrize(
    ("payload", "warning"),
    [
        ("\n      text: Größe #17 fehlt", "jobs.a.payload.text: is read as the text 'Größe'; '#17 fehlt' is a comment"),
        ("\n      days: 14 // two weeks", "begin a comment with #"),
        ("\n      room:7\n      floor:2", "'room:7 floor:2'; for a key, write a blank after the colon"),
        ("\n      to:\n        -ada\n        -bob", "for a list, write a blank after each dash"),
    ],
)
def test_text_that_may_be_a_mistake_gets_a_warning(payload: str, warning: str) -> None:
    (reported,) = read(f"{JOB}    payload:{payload}\n")[1]
    assert warning in reported


def test_written_nulls_and_plain_comments_pass() -> None:
    lines = ["a: null", "b: ~", "c: ''", "d: x # note", "e: 5 #note", "f: a#b", "g: env:prod", "h:", "  https://x/y"]
    (job,) = quietly(f"{JOB}    payload:\n" + "".join(f"      {line}\n" for line in lines))
    assert list(job.payload.values()) == [None, None, "", "x", 5, "a#b", "env:prod", "https://x/y"]


BEYOND = {
    "a key of many parts": (".toml", "b." * 30_000 + "b = 1", "nested more than 64"),
    "a header of many parts": (".toml", "[" + "'b'." * 30_000 + "b]", "nested more than 64"),
    "an inline key of many parts": (".toml", "a = {" + "b . " * 300 + "b = 1}", "nested more than 64"),
    "deep TOML": (".toml", "a = " + "[" * 100_000, "nested more than 64"),
    "deep JSON": (".json", "[" * 100_000, "nested more than 64"),
    "deep YAML": (".yaml", "- " * 100_000, "nested more than 64"),
    "deep YAML keys": (".yaml", "{" * 100_000, "nested more than 64"),
    "a long TOML list": (".toml", "a = [" + "1," * 3_000 + "]", "more than 2,000 entries"),
    "a long JSON list": (".json", "[" + "{}," * 3_000 + "1]", "more than 2,000 entries"),
    "a long YAML list": (".yaml", "a: [" + "b," * 300_000 + "]", "more than 2,000 entries"),
    "many documents": (".yaml", "---\n" * 100_000, "more than 2,000 entries"),
    "many YAML values": (".yaml", ("- [" + "b," * 999 + "]\n") * 300, "more than 5,000 values"),
    "many JSON values": (".json", "[" + ("[" + "1," * 999 + "1],") * 6 + "1]", "more than 5,000 values"),
}


@pytest.mark.parametrize("case", BEYOND)
def test_a_file_over_a_limit_is_refused_in_little_memory(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outline, "MAX_ENTRIES", 2_000)
    monkeypatch.setattr(outline, "MAX_VALUES", 5_000)
    monkeypatch.setattr(documents, "_MAX_FILE_MIB", 1)
    suffix, text, message = BEYOND[case]
    tracemalloc.start()
    try:
        assert message in refusal(text, suffix)
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


def test_brackets_in_strings_and_comments_do_not_count_towards_limits() -> None:
    signs = "[{a." * 100
    toml = f"# {signs}\n[jobs.a]\nhandler = 'h'\nevery = '5m'\npayload = ['{signs}', \"\"\"\n{signs}\"\"\"]"
    assert quietly(toml, ".toml")[0].payload == [signs, signs]


KEYS = st.text("ab.#-é ", min_size=1, max_size=3)
TEXTS = st.text("ab1 #:,'\"\\/*[]{}=\né🎉", max_size=8) | st.sampled_from(["null", "true", "1.5", "- a"])
VALUES = st.recursive(
    TEXTS | st.integers(-9, 10**12) | st.booleans(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=8,
)


def toml_value(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{toml_value(key)} = {toml_value(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + "".join(f"\n{toml_value(item)}, # ]\n" for item in value) + "]"
    return json.dumps(value, ensure_ascii=False)


def places(value: Any, place: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    yield place
    for key, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield from places(item, (*place, key))


@settings(max_examples=60)
@given(VALUES)
def test_every_format_gives_the_payload_that_was_written_and_its_outline(payload: Any) -> None:
    content = {"jobs": {"a": {"handler": "h", "every": "5m", "payload": payload}}}
    texts = {
        ".json": json.dumps(content, indent=1, ensure_ascii=False),
        ".yaml": yaml.safe_dump(content, allow_unicode=True, sort_keys=False),
        ".toml": f'[jobs.a]\nhandler = "h"\nevery = "5m"\npayload = {toml_value(payload)}\n',
    }
    for suffix, text in texts.items():
        assert json.dumps(read(text, suffix)[0][0].payload) == json.dumps(payload, sort_keys=True)
    for found in (yaml_reader.outline(texts[".yaml"]), outline.outline_of(content)):
        assert [tuple(place) for place, _ in found] == list(places(content))


SAMPLES = {suffix: (ROOT / "examples" / f"shop{suffix}").read_text() for suffix in (".yaml", ".toml")}
SAMPLES[".json"] = JSON
WORKFLOW = '{"nodes": [{"name": "a", "job": {"handler": "h", "run_at": "in 5m", "retry": {"multiplier": 2}}}]}'
SCRAPS = st.sampled_from(
    [*"[]{}:,=.#\"'\\\n\t&*-?0 \x00é", "", "//", "/*", "'''", "<<: ", "&a ", "*a", "1e999", "null"]
)


@pytest.mark.suite("long")
@settings(max_examples=120)
@given(st.lists(st.tuples(st.integers(0, 1_000), st.integers(0, 6), SCRAPS), min_size=1, max_size=3))
def test_a_randomly_mutated_file_is_parsed_or_refused(edits: list[tuple[int, int, str]]) -> None:
    def mutated(text: str) -> str:
        for share, length, scrap in edits:
            start = len(text) * share // 1_000
            text = text[:start] + scrap + text[start + length :]
        return text

    for suffix, text in SAMPLES.items():
        with suppress(Failure):
            assert isinstance(read(mutated(text), suffix)[0], list)
    with suppress(ValueError):
        assert isinstance(parse_workflow(mutated(WORKFLOW)), list)
