"""Lists the words that the project does not use, each with the field's usual term, and finds them in a file."""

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
    "deals?|dealt|dealing": "allocate",
    "starved": "awaiting ticks",
    "neighbour(s|ing)?": "consecutive ids, adjacent",
    "(un)?settl(e|es|ed|ing)": "acknowledge, finish, resolve",
    "owe[sd]?": "pending",
    "tells?|telling|(un)?told": "notify, report, distinguish",
    "hears?|hearing|(un)?heard": "receive",
    "news": "event",
    "(un)?answer(s|ed|ing)?": "response, respond",
    "under way": "in flight, in progress",
    "anew": "again",
    "for good": "permanently",
    "puts? off": "snooze, defer",
    "(gives?|gave|given|giving) back": "release",
    "(go|goes|going|went) on": "continue, resume",
    "founding|founded|founders?": "bootstrap",
    "(un)?damage[sd]?": "corruption",
    "folders?": "directory",
    "doors?": "interface, listener",
    "proofs?": "authentication",
    "authorit(y|ies)": "CA",
    "courier": "delivery loop",
    "lookout": "watchdog",
    "patience": "timeout",
    "planted": "mutant",
    "intentions?": "operation",
}
# These keep their spelling. The patterns match the text as it is written.
KEPT = (
    # Names in the released API and SDKs.
    r"CancelAnswer|cancel_?[aA]nswer|NO_ANSWER|http\.NoAnswer|DAMAGED|REQUEST_UNDER_WAY",
    r"CallerProof( proof)?|CALLER_PROOF|\.proof\b|\bproof[=:]",
    # Released options, settings, keys and file names.
    r"(?i:tls[-_]authority)|ALERTS_AUTHORITY|authority\.(pem|key)|[`\".]authority\b|\bauthority( =|=|: )",
    r'APPLICATION_FOLDER|"folder"|damaged(-|\.txt)',
    # Terms and names of other projects.
    r"[cC]ertificate[ -]authorit|AuthorityKeyIdentifier|(default|raw)_authority|:authority|\.tell\(|allSettled",
    r"getDefaultAuthority",
    # Any other line of code, if it ends in this comment.
    r"^.*(#|//) released name.*",
)

_KEPT = re.compile("|".join(KEPT), re.MULTILINE)
_PATTERN = re.compile(rf"\b(?:{'|'.join(RETIRED)})\b")
_WORD_BOUNDARY = re.compile(r"_|(?<=[a-z])(?=[A-Z])")


def retired_words_in(name: str, text: str) -> Iterator[tuple[int, str, str]]:
    """Yields the line number, the retired word and its replacement. Line 0 stands for the file's name."""
    for number, line in enumerate(_WORD_BOUNDARY.sub(" ", _KEPT.sub("", f"{name}\n{text}")).lower().split("\n")):
        for match in _PATTERN.finditer(line):
            yield number, match[0], next(usual for words, usual in RETIRED.items() if re.fullmatch(words, match[0]))
