"""The one list of the forms that secrets have. `masking.py` masks them in errors, output, logs and alerts.

A form's last group that has matched is the secret. A form must leave source code, prose and the structure of JSON as
they are. Whatever it may scan without matching has a bound, so that masking takes linear time.

The list has three grades. Data that programs read loses only the *exact* forms. Text that is stored or logged loses the
further forms too. An alert, which is only a copy and leaves the cluster, also loses whatever has a *hint* of a secret.
"""

import re
from bisect import bisect_right
from collections.abc import Iterator
from functools import cache
from itertools import accumulate

from raftsched.common.access_tokens import TOKEN_PREFIX

# Digits before parameters are a port, as in "http://h:8080?email=a@b".
_NO_PORT = r"(?![0-9]++[?;])"
_URL_USER = rf"""://[^\s"/:\[?]*+:{_NO_PORT}"""
# A password may have an unescaped "@" or "/", which is often why an error quotes it. Digits before a "/" are a port.
_URL_PASSWORD = r"""[0-9]*+[^\s"@/][^\s"@/]*+/[^\s"@:]*+(?:@[^\s"/]*)?|[^\s"/]+"""
# Its only group is the password.
_URL_LOGIN = f"{_URL_USER}({_URL_PASSWORD})@"
_QUERY_PASSWORD = r"""[?&][Pp]assword=([^\s"'&]+)"""
# A connection string of JDBC, ODBC or .NET separates its fields by ";", and may have a value in braces.
_FIELD_NAMES = ("password=", "Password=", "PASSWORD=", "pwd=", "Pwd=", "PWD=")
_FIELD_PASSWORD = r"""((?:\{[^\s"}]{0,256}\}|[^\s"';])[^\s"';]*)"""
_UNFINISHED_FIELD_PASSWORD = r"""(\{[^\s"}]*+|(?:\{[^\s"}]*+\})?[^\s"';]*+)\Z"""
# A first field needs the ";" after it, which tells it from source code such as "connect(Password=word)".
_FIRST_PASSWORD = r"""Password=([^\s"';]{1,256})"""
# PostgreSQL's connection string separates its fields by spaces. Only another of its fields beside the password tells
# it from source code. The value may be in quotes, as may that of the variable PGPASSWORD.
_LIBPQ_FIELD = "(?:host|port|user|dbname|sslmode)="
_AFTER_LIBPQ_FIELD = rf"{_LIBPQ_FIELD}[^\s,]{{1,200}} +password="
_WORD_PASSWORD = r"""'(?:\\.|[^'\\\n]){1,256}'|\\?"[^\s",][^"\n]{0,256}"|[^\s"']{1,256}"""
_UNFINISHED_WORD_PASSWORD = r"""'(?:\\.|[^'\\\n]){0,256}['\\]?|\\?"[^"\n]{0,256}|[^\s"']{0,256}"""
# The forms that are masked even in a command's result. Each comes with a literal part, which is much faster to search
# for, in the same case.
_EXACT_FORMS = (
    (TOKEN_PREFIX, re.compile(rf"({TOKEN_PREFIX}[0-9a-f]{{32,}})")),
    ("whsec_", re.compile(r"(whsec_[A-Za-z0-9+/]{32,}=*)")),
    ("://", re.compile(_URL_LOGIN)),
    ("assword=", re.compile(_QUERY_PASSWORD)),
    *((name, re.compile(f"; ?{name}{_FIELD_PASSWORD}")) for name in _FIELD_NAMES),
    ("Password=", re.compile(f"{_FIRST_PASSWORD};")),
    (" password=", re.compile(f"{_AFTER_LIBPQ_FIELD}({_WORD_PASSWORD})")),
    ("password=", re.compile(f"password=({_WORD_PASSWORD})(?<!,) +{_LIBPQ_FIELD}")),
    ("PGPASSWORD=", re.compile(f"PGPASSWORD=({_WORD_PASSWORD})")),
    (
        "PRIVATE KEY-----",
        re.compile(
            r"(-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[rn])*[A-Za-z0-9+/=]{16,})+"
            r"(?:[\w\s+/=\\]{0,32}-----END [A-Z ]*PRIVATE KEY-----)?)"
        ),
    ),
)
# The same secrets, unfinished at the end of a text. They match only after their public prefix, so that ordinary text
# which ends in "w" or "-" is not held back.
UNFINISHED_FORMS = (
    (TOKEN_PREFIX, re.compile(rf"({TOKEN_PREFIX}[0-9a-f]*)\Z")),
    ("whsec_", re.compile(r"(whsec_[A-Za-z0-9+/]*=*)\Z")),
    ("://", re.compile(rf"{_URL_USER}({_URL_PASSWORD})\Z")),
    ("assword=", re.compile(rf"{_QUERY_PASSWORD}\Z")),
    *((name, re.compile(f"; ?{name}{_UNFINISHED_FIELD_PASSWORD}")) for name in _FIELD_NAMES),
    ("Password=", re.compile(rf"{_FIRST_PASSWORD}\Z")),
    (
        "password=",
        re.compile(rf"(?<![?&;])password=({_UNFINISHED_WORD_PASSWORD}|(?:{_WORD_PASSWORD})(?<!,) +[a-z]{{0,7}})\Z"),
    ),
    ("PGPASSWORD=", re.compile(rf"PGPASSWORD=({_UNFINISHED_WORD_PASSWORD})\Z")),
    (
        "PRIVATE KEY-----",
        re.compile(r"(-----BEGIN [A-Z ]*PRIVATE KEY-----[\w\s+/=\\]*(?:-{1,5}(?:E[A-Z ]*-{0,4})?)?)\Z"),
    ),
)
# These endings say where, whose or of what kind a secret is.
_ABOUT = "file|path|dir|[_-](?:command|cmd|id|stdin|user|host|port|sock|type|size|length|age|expiry|ttl)"
_PASSWORD = r"(?i:pass(?:w(?:or)?d|phrase))"
_KEY = (
    r"(?i:(?:api|access|private|secret|signing|encryption|license|auth|account|master|app|client|subscription)[_-]?key)"
)
# In an upper-case variable, the telling word may be anywhere, as in PASSWORD_DB. "PASS: test_a" is a test's report.
_VARIABLE = (
    r"(?:(?:PASS(?<!BYPASS)(?<!COMPASS)(?:W(?:OR)?D|PHRASE)?|SECRET|TOKEN(?<!PAGE_TOKEN)(?=_)|CREDENTIALS?"
    rf"""|(?=[A-Z]){_KEY})(?:_[A-Z0-9]{{1,20}}+){{0,4}}(?<!\bPASS)|AUTH|PASS(?=[="'\\])(?<!BYPASS)(?<!COMPASS)"""
    r"|KEY(?<![\w-]KEY)(?==))"
)
# The end of a name whose value is a secret. A number after "token" is a fencing token, a token of a few characters is a
# symbol, and a page's token is a cursor.
_NAME = (
    rf"""(?:(?![A-Z0-9_]{{0,60}}?(?i:{_ABOUT})\b){_VARIABLE}|{_PASSWORD}|{_KEY}"""
    r"""|(?i:secret(?:_key_base)?|[_-](?:pass|pwd?)|(?:\b|db)pass(?=[="'\\])|token(?<!page[_-]token)(?<!pagetoken)"""
    r"""(?![\\"' :=]{1,8}+(?:[0-9]{1,20}+(?![\w:-])|\w{1,5}+\\*+["']))))"""
)
# Lets a search pass quickly over the characters with which no name begins.
_NAME = rf"(?=[ACDEKLMPSTacdelmpst_-])(?=(?i:pa|se|to|cr|a[cpu]|pr|si|en|li|ma|cl|su|ke|db|[_-]p)){_NAME}"
_NAME_PARTS = "pass", "pw", "secret", "key", "token", "credential", "auth"
_BARE = r"""[^\s"'\\&;|,)<>]"""
# A variable, a placeholder, a switch, a count, or a value that is masked already.
_NO_SECRET = (
    r"(?![$`<{(\[*%=…-]|\.\.|(?i:true|false|none|null|nil|undefined|yes|no|on|off)\b"
    r"""|[0-9]{1,3}+[,;)]?(?![^\s"'\\]))"""
)
_NO_CALL = r"(?![\w.]{1,60}+[(\[])"
# Where the name alone says too little, the value must have a letter beside a digit, and must not be a call or a path.
_RANDOM = rf"{_NO_SECRET}(?![/~]){_NO_CALL}(?={_BARE}{{0,60}}?(?:[A-Za-z][0-9]|[0-9][A-Za-z]))({_BARE}{{6,}}+)"
# Many a key names a file or a row. That is clear from a file's extension, or from a short value within a sentence.
_ANY_KEY = (
    rf"(?![\w./-]{{1,200}}\.[a-z]{{2,4}}(?!{_BARE}))(?!(?<=: ){_BARE}{{1,15}}+ [a-z]++ [a-z])"
    rf"(?:{_RANDOM}|([A-Za-z]{{16,}}+)(?!{_BARE}))"
)
_NO_SENTENCE = r"""(?![A-Z][a-z]{0,20}+(?: [a-z0-9]{1,20}+,?){2,30}\.\\*+["'])"""
_QUOTED = (
    rf"""b?\\{{0,4}}+(?:"{_NO_SECRET}{_NO_SENTENCE}(?![\s,}}\]])((?:[^"\\\n]|\\++[^"\n])++)"""
    rf"""|'{_NO_SECRET}{_NO_SENTENCE}(?![\s,}}\]])((?:[^'"\\\n]|\\++[^'"\n])++))"""
)
_WORD = rf"(?:{_QUOTED}|{_NO_SECRET}({_BARE}++))"
_COLON = r"""\\{0,4}+["']? ?[:=] ?"""
_IN_QUERY = r"(?:[?&]|&amp;|\\u0026)"
_QUERY_NAME = rf"(?:[\w.\[\]-]{{0,40}}?(?:{_NAME}|(?i:signature|credential))|(?i:sig|auth|pass|pwd|jwt))"
_OPTION = rf"--(?<![\w-]--)(?:[\w-]{{0,40}}?{_NAME}|key)"
# The rest of a program's name, and some of its arguments.
_ARGUMENTS = r"[\w.-]{0,20}+(?= )[^\n|;&]{0,200}?"
_PROGRAMS = "mysql", "mariadb", "sshpass", "mongo", "redis-cli", "curl"
# The tokens of AWS, GitHub, GitLab, Slack and Stripe.
_PREFIXES = (
    "ghp_",
    "gho_",
    "ghu_",
    "ghs_",
    "ghr_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "xoxp-",
    "xoxa-",
    "sk_live_",
    "rk_live_",
)
_WEBHOOK = r"(?:hooks\.slack\.com/services|/api/webhooks)/"
# The further forms. The text must contain one of the literal parts, in any case.
_FORMS = (
    (("://",), r"https?://([\w-]{16,1000}+)(?::[^\s/@]{0,100}+)?@"),
    (
        ("?", "&", r"\u0026"),
        rf"{_IN_QUERY}(?:{_QUERY_NAME}={_NO_SECRET}({_BARE}++(?:\)\w{_BARE}*+)*)|(?i:key)={_ANY_KEY})",
    ),
    (("hooks",), rf"{_WEBHOOK}([\w/-]++)"),
    (
        _NAME_PARTS,
        # Quotes, then a variable, and last what may also be prose or code: "token: expired", "f(password=word)".
        rf"""{_NAME}(?:(?:\\{{0,4}}+["'] ?[:=]| ?=) ?{_QUOTED}"""
        rf"|(?<!oken)(?!(?<=[a-z])=[a-z]{{1,5}}+(?!\S))={_NO_SECRET}(?![\w.]{{1,60}}+[,()\[])({_BARE}++)"
        rf"""|(?:(?<!\bsecret)|(?!: {_BARE}{{1,15}}+ [a-z]++ [a-z])){_COLON}(?:\\{{0,4}}+["'])?{_RANDOM})""",
    ),
    # The shell's word, which may have any punctuation.
    (_NAME_PARTS, rf"""{_NAME}(?<=[A-Z0-9])={_NO_SECRET}([^\s"'\\;]*[^\s"'\\;,)])"""),
    # A whole line of YAML or INI. An indented assignment is source code.
    (
        _NAME_PARTS,
        rf"(?m)^(?:[ \t+-]{{0,40}}+[\w.-]{{0,60}}?{_NAME}:|[\w.-]{{0,60}}?{_NAME} =)[ \t]{{1,40}}+"
        rf"""(?:{_QUOTED}|{_NO_SECRET}{_NO_CALL}(?!["'/~])(\S{{4,}}+)(?=[ \t\r]*+$))""",
    ),
    (("pass",), rf"{_PASSWORD}: {_QUOTED}"),
    (("_key",), rf"""_KEY{_COLON}(?:\\{{0,4}}+["'])?{_ANY_KEY}"""),
    (("--",), rf"{_OPTION}[ =](?:(?<=--key[ =]){_ANY_KEY}|(?<!--key[ =])(?:{_RANDOM}|{_QUOTED}))"),
    (
        ("pass",),
        rf"--(?<![\w-]--)(?!no-|ask-)(?:[\w-]{{0,40}}?-)?(?:{_PASSWORD}|pass)[ =]"
        rf"""{_NO_SECRET}([^\s"'\\;]++)""",
    ),
    (
        ("authorization",),
        rf"""(?i:authorization){_COLON}b?\\{{0,4}}+["']?"""
        rf"(?:(?i:basic|bearer|token|apikey|bot) {_NO_SECRET}({_BARE}{{6,}}+)|(?:\w{{1,20}}+ )?{_RANDOM})",
    ),
    (("bearer ",), rf"(?i:bearer) {_RANDOM}"),
    (("mysql", "mariadb"), rf"(?:mysql|mariadb){_ARGUMENTS} -p{_WORD}"),
    (("sshpass", "mongo"), rf"(?:sshpass(?: -[a-zA-Z]){{0,5}}?|mongo{_ARGUMENTS}) -p ?{_WORD}"),
    (("redis-cli",), rf"redis-cli{_ARGUMENTS} -a {_WORD}"),
    (("curl",), rf"""curl{_ARGUMENTS} (?:-[A-Za-z]{{0,9}}u|--user)[ =]?["']?[^\s:]{{1,100}}+:{_WORD}"""),
    (_PREFIXES, rf"\b((?:{'|'.join(_PREFIXES)})[\w-]{{10,}}+)"),
    (("akia", "asia"), r"\b(A[KS]IA[A-Z0-9]{16})\b"),
    # A JSON Web Token.
    (("eyj",), r"(?<![\w-])(eyJ[\w-]{8,}+\.[\w-]++\.[\w-]++)"),
)
_FORMS_BY_PART = {part: [form for parts, form in _FORMS if part in parts] for parts, _ in _FORMS for part in parts}
# What precedes or begins the secret of each of those forms, if the end of the text may cut that secret.
_OPENING = (
    rf"(?:(?:{_NAME}|_KEY|(?i:token)){_COLON}|{_IN_QUERY}(?:{_QUERY_NAME}|(?i:key))=|(?:{_OPTION}|--token|--pass)[ =]"
    rf"|(?i:bearer) |{_WEBHOOK}|\b(?={'|'.join(_PREFIXES)}|A[KS]IA|eyJ))"
    r"""(?=\S*+\Z|(?<=[:=] )[ \t]*+\S*+[ \t]*+\Z|(?<=: )\S++ [a-z]++ ?\Z|b?\\*+["'][^"']*+\Z)"""
    rf"|(?i:authorization){_COLON}(?=\S*+ ?\S*+\Z)|(?:{'|'.join(_PROGRAMS)})[\w.-]{{0,20}}+ (?=[^\n]{{0,200}}?-)"
    r"|https?://(?=[\w-]*+(?::[^\s/@]*+)?\Z)"
)
# A name with a hint of a secret, unless it is about one, names a cursor, switches a prompt, or is the shell's own.
_HINTING_NAME = (
    r"(?i)passw(?:or)?d|passphrase|(?<!by)(?<!com)pass(?![a-z])|pwd?$|(?<![a-z])(?:pwd?|auth)(?![a-z])|auth$"
    r"|secret|token(?!i[sz])|credential|webhook|(?:api|access|private)key|[_.-]keys?(?![a-z])|(?-i:^KEY(?![A-Z]))"
)
_TELLING_END = rf"(?:{_PASSWORD}|{_KEY}|(?i:pass|pwd|secret|(?<!next[_-])token))\Z"
_HARMLESS_NAME = rf"(?i:{_ABOUT}|page[_-]?token)\Z|\A(?:(?:OLD)?PWD\Z|--no-|--ask-)"
# A path, a switch, or a value that is masked already.
_HARMLESS_VALUE = r"~?(?:/[a-z0-9_.-]++){2,}|(?i:true|false|yes|no|none|on|off)|[0-9]?|\*++"
_NAMED_VALUES = (
    # NAME=value, "name": "value" and --name value. The lookahead lets a value contain a further assignment.
    r"""(?<![\w-])(?:(--[\w-]{1,100}+)[ \t]++|([\w-]{1,100}+)(?:=|["'][ \t]*+:[ \t]*+))"""
    r"""(?=("[^"\n]{1,500}+"|'[^'\n]{1,500}+'|[^\s"'&;,|$`-][^\s"'&;,|]{0,500}+))""",
    # A whole line of YAML or INI.
    r"""(?m)^[ \t+-]*+([\w.-]{1,100}+)[ \t]*+[:=][ \t]*+("[^"\n]++"|'[^'\n]++'|[^\s"'$`]\S*+)[ \t]*+$""",
)
# One word of a shell command, with its quotes. An unclosed quote reaches to the end of the line.
_SHELL_WORD = r"""(?:\\.|"(?:\\.|[^"\\\n])*+"?|'[^'\n]*+'?|[^\s"'\\;&|<>()])++"""
_ANY_ARGUMENTS = r"[^\s|;&]{0,20}+(?=\s)(?:[^\n|;&]|&(?=\w)){0,300}?"
# The places in which any value is a hint. The only group is that value, with its quotes.
_HINTING_PLACES = (
    rf"://[^\s/:@?]*+:{_NO_PORT}([^\s/]+)@",
    r"""[?&]key=([^\s"'&;|]++)""",
    r"""(?i)authorization["']?: *+["']?(?:\w++ ++|(?=[^\s"']{16}))([^\s"']{6,}+)""",
    r"""(?i)(?:api-?key|["'-]token): *+([^\s"']{6,}+)""",
    r"(?i)\bbearer ([\w.~+/=-]{8,}+)",
    rf"(?:mysql|mariadb){_ANY_ARGUMENTS}\s-p({_SHELL_WORD})",
    rf"(?:sshpass(?:\s++-[a-zA-Z])*?|\bmongo{_ANY_ARGUMENTS})\s++-p *+({_SHELL_WORD})",
    rf"redis-cli{_ANY_ARGUMENTS}\s-a ++({_SHELL_WORD})",
    rf"""curl{_ANY_ARGUMENTS}\s(?:-[A-Za-z]{{0,9}}u|--user)[ =]*+[^\s:]{{1,200}}+:([^\s"';|]++|{_SHELL_WORD})""",
    r"\b(A[KS]IA[A-Z0-9]{16}|xox[a-z]-[\w-]{10,}+)",
)
# Python's errors show a command as a list, such as ['mysql', '-psecret'].
BETWEEN_WORDS = "', '"
# The end of a line is searched this far for an opening.
_LONGEST_LINE = 4_096
# Compiling all forms would slow every program's start, and most texts need few of them.
_compiled = cache(re.compile)


def spans_in(text: str, *, only_exact: bool = False) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each secret. They may overlap, and have no order."""
    yield from _matches_in(text, only_exact)
    if not only_exact and "['" in text and len(words := text.split(BETWEEN_WORDS)) > 1:
        ends, shift = [*accumulate(len(word) + 1 for word in words)], len(BETWEEN_WORDS) - 1
        for start, end in _matches_in(" ".join(words), only_exact):
            if (word := bisect_right(ends, start)) == bisect_right(ends, end):
                yield start + word * shift, end + word * shift


def _matches_in(text: str, only_exact: bool) -> Iterator[tuple[int, int]]:
    lowered = "" if only_exact else text.lower()
    forms = {form for part, forms in _FORMS_BY_PART.items() if part in lowered for form in forms}
    for pattern in (*[form for part, form in _EXACT_FORMS if part in text], *map(_compiled, forms)):
        for found in pattern.finditer(text):
            yield found.span(found.lastindex or 0)


def secrets_in(text: str) -> Iterator[str]:
    """Yields each secret without its quotes, so that it can be masked where it recurs."""
    return (text[start:end].strip("\"'") for start, end in spans_in(text))


def named_values(text: str) -> Iterator[tuple[str, str]]:
    """Yields the names and the values of assignments, options and settings."""
    for form in _NAMED_VALUES:
        for *names, value in _compiled(form).findall(text):
            yield "".join(names), value.strip("\"'")


def has_hint(name: str, value: str) -> bool:
    """Whether the name of a variable, an option or a field hints that its value is a secret."""
    if not _compiled(_HINTING_NAME).search(name) or _compiled(_HARMLESS_NAME).search(name):
        return False
    return not _compiled(_HARMLESS_VALUE).fullmatch(value.strip("\"'"))


def is_named_as_secret(name: str, value: str) -> bool:
    """Like `has_hint`, if the name also ends in what the value is: DB_PASSWORD, but not PASSWORD_DAYS or --sort-key."""
    return has_hint(name, value) and bool(_compiled(_TELLING_END).search(name))


def hinted_secrets_in(text: str) -> Iterator[str]:
    """Like `secrets_in`, with the values that have only a hint of a secret."""
    yield from secrets_in(text)
    yield from (value for name, value in named_values(text) if has_hint(name, value))
    for form in (_URL_LOGIN, *_HINTING_PLACES):
        for word in _compiled(form).findall(text):
            # A quote within the word either belongs to it, or ends a command that is itself in quotes.
            pieces = [*filter(None, re.split("[\"']", word))]
            yield from (*pieces[:1], word.strip("\"'"), re.sub(r"\\(.)", r"\1", "".join(pieces)))


def start_of_open_value(text: str) -> int:
    """Returns the position from which the text's unfinished last line may hold a secret, or else the text's length."""
    start = max(text.rfind("\n"), text.rfind("\r"), len(text) - _LONGEST_LINE - 1) + 1
    found = _compiled(_OPENING).search(text, start) if start < len(text) else None
    return found.end() if found else len(text)
