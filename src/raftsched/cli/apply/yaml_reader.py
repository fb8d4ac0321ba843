"""Parses YAML for `apply`, building the values from PyYAML's event stream.

Working on events keeps scalars untyped, limits the expansion of aliases, and detects typing mistakes that are valid
YAML with an unintended meaning, such as an unquoted # that cuts a value short.
"""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any

import yaml

from raftsched.cli.apply.outline import KeyPath, Outline, ParseError, check_bounds, path_of, too_deep
from raftsched.cli.apply.raw_values import MissingValue, SharedMapping, Unquoted, false_comment
from raftsched.cli.parsing.input_warnings import warn

# The limit on a file's values once its aliases are expanded. It is higher than the limit on the values as written
# (`outline.MAX_VALUES`), since many jobs may share one large block of defaults.
_MAX_EXPANDED_VALUES = 5_000_000
_QUOTES = "put a value in quotes if it begins with *, @, { or another sign, or holds ': '"
_BLANK = "write a blank after the colon"
_KEY_WITHOUT_SPACE = r"[^\W\d][\w-]*+:[^\s/\\]"
# Maps patterns for a line that the parser rejects to a hint for the user.
_HINTS = {
    r"^ *\t": "indent with spaces, not with tabs",
    r"^ *(//|/\*|;)": "a comment begins with #",
    rf"^ *{_KEY_WITHOUT_SPACE}": _BLANK,
    r'".*\\': "put text with a backslash in single quotes",
    r"[:,[-] *[*@%`&!|>?]|: +[^\s\"'[{].*:( |$)|\{\{": _QUOTES,
}
# Matches a # that is probably part of a value, as in `#alerts` or `# 12`. A real comment has a space and words after
# it.
_CUT_OFF = re.compile(r" #(?:[^\s#]| \d+$).{0,30}", re.MULTILINE)
_COMPLETE = re.compile(r"[\d.]+[a-z]*|true|false|null", re.IGNORECASE)
_LINE_WITHOUT_SPACE = re.compile(rf"\n *+({_KEY_WITHOUT_SPACE})")
_ITEM_WITHOUT_SPACE = re.compile(r"\n *+(-[^\s\d.-])")
_FOREIGN_COMMENT = re.compile(r"\s(?://|/\*)\s")
# JSON is nearly a subset of YAML. The next three patterns find the JSON that YAML would silently misread.
# A comment, as in `14 // two weeks`, would become part of a key or a value.
_JSON_COMMENT = re.compile(r"(?:\s|^(?:[-+\d.eE]*+|true|false|null))/[/*]")
# YAML takes these characters for line breaks, which it folds into a space, or strips of the spaces around them.
_UNICODE_BREAK = re.compile("[\x85\u2028\u2029]")
# libyaml refuses the escapes of a surrogate pair, and PyYAML's own parser reads them as two invalid characters.
_SURROGATE = re.compile("[\ud800-\udfff]")
_NO_PAIRS = r"YAML has no surrogate pairs such as \ud83c\udf89; write the character itself, or \U0001F389"


def _events(text: str) -> Iterator[Any]:
    try:
        yield from yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 0
        if "nesting depth" in str(error.problem):
            raise too_deep(line=line) from None
        if "invalid Unicode character escape" in str(error.problem):
            raise ParseError(_NO_PAIRS, line) from None
        raise ParseError(f"not YAML: {error.problem}{_syntax_hint(text, line)}", line) from None
    except yaml.YAMLError as error:
        raise ParseError(f"not YAML: {' '.join(str(error).split())}") from None


def _syntax_hint(text: str, line: int) -> str:
    """Returns a hint for a syntax error at `line`, or "".

    The previous line is checked too, because the parser notices some mistakes one line late.
    """
    lines = [found[0][:200] for found in islice(re.finditer(r".*\n?", text), max(line - 2, 0), line)]
    for one in reversed(lines):
        for mistake, words in _HINTS.items():
            if re.search(mistake, one):
                return f"; {words}"
    return ""


def outline(text: str) -> Outline:
    """Yields the key path (the keys and list indexes that lead to it) and line of each value, without building the
    values.
    """
    key_path: list[str | int] = []
    follows_key = False
    for event in _events(text):
        if isinstance(event, yaml.CollectionEndEvent):
            key_path.pop()
        elif isinstance(event, yaml.NodeEvent):
            if follows_key:
                follows_key = False
            else:
                if key_path and isinstance(key_path[-1], int):
                    key_path[-1] += 1
                elif key_path:
                    key_path[-1] = getattr(event, "value", "")
                    follows_key = not isinstance(event, yaml.CollectionStartEvent)
                yield key_path, event.start_mark.line + 1  # type: ignore[union-attr]  # The parser always sets marks.
            if isinstance(event, yaml.CollectionStartEvent):
                key_path.append(-1 if isinstance(event, yaml.SequenceStartEvent) else "")


def documents(text: str) -> Iterator[Any]:
    """Yields the content of each document, or None for an empty one. Raises ParseError."""
    check_bounds(outline(text))
    builder = _Builder(text)
    for event in builder.events:
        if isinstance(event, yaml.DocumentStartEvent):
            builder.anchors.clear()
            root = next(builder.events)
            builder.is_in_braces = bool(getattr(root, "flow_style", False))
            content = builder.value(root, (), event)
            yield None if isinstance(content, MissingValue) else content


class _Builder:
    """Builds values from the parser's events."""

    def __init__(self, text: str) -> None:
        self.events = _events(text)
        # Maps each anchor of the current document to its value, and to the amount that each alias of it adds to
        # `_weight`.
        self.anchors: dict[str, tuple[Any, int]] = {}
        # Whether the whole current document is in braces, as JSON is.
        self.is_in_braces = False
        self._text = text
        self._anchors_seen = 0
        # The number of values so far, with aliases expanded. It is limited to stop a "billion laughs" file.
        self._weight = 0

    def value(self, event: Any, key_path: KeyPath, before: Any) -> Any:
        """Builds the value that starts with `event`, and consumes its nested events.

        `before` is the event of the value's key, or of the start of its list or document. It is None if the value is
        itself a key.
        """
        line, weight_before = event.start_mark.line + 1, self._weight
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self.anchors:
                raise ParseError(f"no anchor &{event.anchor} comes before this alias; {_QUOTES}", line)
            value, weight = self.anchors[event.anchor]
            self._weight += weight
            if self._weight > _MAX_EXPANDED_VALUES:
                raise ParseError(f"the aliases expand to more than {_MAX_EXPANDED_VALUES:,} values, the limit", line)
            return value
        if event.tag not in (None, "tag:yaml.org,2002:str"):
            raise ParseError(f"the tag {event.tag} is not supported; remove it, or put the value in quotes", line)
        if isinstance(event, yaml.ScalarEvent):
            self._refuse_misread_json(event, line)
            value = event.value if event.style or event.tag else self._unquoted(event, key_path, before)
            # A long string counts as one more value for every 32 characters.
            self._weight += len(event.value) // 32
        elif isinstance(event, yaml.SequenceStartEvent):
            value = [self.value(item, (*key_path, number), event) for number, item in enumerate(self._children())]
        else:
            value = self._mapping(event, key_path)
        self._weight += 1
        if event.anchor:
            # `apply` ignores an entry named "x-…" that has an anchor, as a mere template. An alias is a use of the
            # template, so its copy omits `has_anchor` and `contains_anchors`.
            aliased = SharedMapping(value, value.inherited) if isinstance(value, SharedMapping) else value
            self.anchors[event.anchor] = aliased, self._weight - weight_before
            self._anchors_seen += 1
        return value

    def _refuse_misread_json(self, event: Any, line: int) -> None:
        if event.style == '"':
            if _SURROGATE.search(event.value):
                raise ParseError(_NO_PAIRS, line)
            if found := _UNICODE_BREAK.search(self._text, event.start_mark.index, event.end_mark.index):
                code = f"{ord(found[0]):04X}"
                raise ParseError(f"YAML takes the character U+{code} for a line break; write it as \\u{code}", line)
        elif self.is_in_braces and not event.style:
            if _JSON_COMMENT.search(event.value):
                raise ParseError(f"{event.value[:60]!r} is not a YAML comment; begin one with #, or quote it", line)
            if event.value in ("NaN", "Infinity", "-Infinity"):
                raise ParseError(f"{event.value} is not a JSON number; put it in quotes if you mean the text", line)

    def _children(self) -> Iterator[Any]:
        while not isinstance(event := next(self.events), yaml.CollectionEndEvent):
            yield event

    def _mapping(self, start: Any, key_path: KeyPath) -> dict[str, Any]:
        own: dict[str, Any] = {}
        lines: dict[str, int] = {}
        merged: dict[str, Any] = {}
        anchors_before = self._anchors_seen
        for event in self._children():
            key, line = self._key(event, key_path), event.start_mark.line + 1
            if key in own:
                raise ParseError(f"the key {key[:60]!r} is already on line {lines[key]}; remove one", line)
            value = self.value(next(self.events), (*key_path, key), event)
            if key != "<<" or not isinstance(key, Unquoted):
                own[str(key)], lines[key] = value, line
                continue
            for source in value if isinstance(value, list) else [value]:
                if not isinstance(source, dict):
                    raise ParseError("<< merges mappings only", line)
                merged = source | merged
        contains_anchors = self._anchors_seen > anchors_before
        if not (start.anchor or contains_anchors or merged):
            return own
        inherited = tuple(key for key in merged if key not in own)
        return SharedMapping(merged | own, inherited, has_anchor=bool(start.anchor), contains_anchors=contains_anchors)

    def _key(self, event: Any, key_path: KeyPath) -> str:
        key, line = self.value(event, key_path, None), event.start_mark.line + 1
        self._weight -= 1
        if not isinstance(key, str):
            raise ParseError(f"a key must be text; {_QUOTES}", line)
        if problem := false_comment(key):
            raise ParseError(problem, line)
        return key

    def _unquoted(self, event: Any, key_path: KeyPath, before: Any) -> Unquoted | MissingValue:
        if before is None:
            return Unquoted(event.value)
        if not event.value:
            return self._missing_value(event, before)
        if mistake := self._mistake_hint(event, before):
            warn(f"{path_of(key_path)}: is read as the text {event.value[:60]!r}; {mistake}")
        return Unquoted(event.value)

    def _missing_value(self, event: Any, before: Any) -> MissingValue:
        end = event.end_mark.index
        if re.match(r" *#+\S", self._text[end : end + 80]):
            # A real comment has a space after the #, unlike the text `#sales`.
            return MissingValue("# begins a comment, so put text with # in quotes")
        if hasattr(before, "value") and not self._text.startswith(":", before.end_mark.index):
            if re.search(r"\w[:=]", before.value):
                return MissingValue("write a colon and a blank between a key and its value")
            return MissingValue("within braces, put text with a comma in quotes")
        return MissingValue("give it one, or remove the key")

    def _mistake_hint(self, event: Any, before: Any) -> str:
        """Returns a hint if an unquoted scalar may have been cut short by a #, or may include a comment, key or list.

        Returns "" if the scalar looks as intended.
        """
        text, start, end = self._text, event.start_mark.index, event.end_mark.index
        if (cut := _CUT_OFF.match(text, end)) and not _COMPLETE.fullmatch(event.value):
            return f"{cut[0].strip()!r} is a comment, unless you put the whole text in quotes"
        if _FOREIGN_COMMENT.search(event.value):
            return "begin a comment with #, or put the text in quotes"
        if hasattr(before, "value") and event.end_mark.line > before.end_mark.line:
            newline = text.rfind("\n", before.end_mark.index, start)
            if _LINE_WITHOUT_SPACE.search(text, start if newline < 0 else newline, end):
                return f"for a key, {_BLANK}"
            if newline >= 0 and _ITEM_WITHOUT_SPACE.match(text, newline):
                return "for a list, write a blank after each dash"
        return ""
