"""Lists coined words that the project does not use, each with the field's usual term, and finds them in a file."""

import re
from collections.abc import Iterator

# Each pattern matches whole words, in prose and as parts of an identifier.
RETIRED = {
    "heirs?": "successor",
    "namesakes?": "predecessor",
    "crews?": "worker group",
    "pumps?": "background loop",
    "census": "stored counts",
    "tall(y|ies|ied)": "counter",
    "(un)?park(s|ed|ing)?": "throttle",
    "starved": "awaiting ticks",
    "courier": "delivery loop",
    "lookout": "watchdog",
}

# A stored or public name keeps its spelling, in a line of code that ends in this comment.
_KEPT = re.compile(r"^.*(#|//) released name.*", re.MULTILINE)
_PATTERN = re.compile(rf"\b(?:{'|'.join(RETIRED)})\b")
_WORD_BOUNDARY = re.compile(r"_|(?<=[a-z])(?=[A-Z])")


def retired_words_in(name: str, text: str) -> Iterator[tuple[int, str, str]]:
    """Yields the line number, the retired word and its replacement. Line 0 stands for the file's name."""
    for number, line in enumerate(_WORD_BOUNDARY.sub(" ", _KEPT.sub("", f"{name}\n{text}")).lower().split("\n")):
        for match in _PATTERN.finditer(line):
            yield number, match[0], next(usual for words, usual in RETIRED.items() if re.fullmatch(words, match[0]))
