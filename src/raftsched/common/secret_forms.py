"""The one list of the forms that secrets have. `masking.py` masks them in errors, output, logs and alerts.

A form's last group that has matched is the secret. A form must leave source code, prose and the structure of JSON as
they are. Whatever it may scan without matching has a bound, so that masking takes linear time.
"""

import re
from collections.abc import Iterator
from functools import cache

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
# The end of a name whose value is a secret. A number after "token" is a fencing token, and a page's token is a cursor.
_NAME = (
    r"(?i:pass(?:w(?:or)?d|phrase)|secret(?:_key_base)?|[_-](?:pass|pwd?)"
    r"|(?:api|access|private|secret|signing|encryption|license|auth|account|master|app|client|subscription)[_-]?key"
    r"""|token(?<!page_token)(?<!pagetoken)(?![\\"' :=]{1,8}+[0-9]{1,20}+(?![\w:-])))"""
)
_NAME_PARTS = "pass", "pw", "secret", "key", "token"
# A variable, a placeholder, a switch, or a value that is masked already.
_NO_SECRET = r"(?![$`<{(\[*%=…-]|\.\.|(?i:true|false|none|null|nil|undefined|yes|no|on|off)\b)"
_BARE = r"""[^\s"'\\&;|,)<>]"""
# Where the name alone says too little, the value must have a letter beside a digit, and must not be a call or a path.
_RANDOM = (
    rf"{_NO_SECRET}(?![/~]|[\w.]{{1,60}}+[(\[])(?={_BARE}{{0,60}}?(?:[A-Za-z][0-9]|[0-9][A-Za-z]))({_BARE}{{6,}}+)"
)
_QUOTED = (
    rf"""b?\\{{0,4}}+(?:"{_NO_SECRET}(?![\s,}}\]])((?:[^"\\\n]|\\++[^"\n])++)"""
    rf"""|'{_NO_SECRET}(?![\s,}}\]])((?:[^'"\\\n]|\\++[^'"\n])++))"""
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
    (("?", "&", r"\u0026"), rf"{_IN_QUERY}(?:{_QUERY_NAME}={_NO_SECRET}({_BARE}++)|(?i:key)={_RANDOM})"),
    (("hooks",), rf"{_WEBHOOK}([\w/-]++)"),
    (
        _NAME_PARTS,
        # Quotes, then a variable, and last what may also be prose or code: "token: expired", "f(password=word)".
        rf"""{_NAME}(?:(?:\\{{0,4}}+["'] ?[:=]| ?=) ?{_QUOTED}"""
        rf"|(?<!oken)(?!(?<=[a-z])=[a-z]{{1,5}}+(?!\S))={_NO_SECRET}(?![\w.]{{1,60}}+[,()\[])({_BARE}++)"
        rf"""|{_COLON}(?:\\{{0,4}}+["'])?{_RANDOM})""",
    ),
    (("_key",), rf"""_KEY{_COLON}(?:\\{{0,4}}+["'])?{_RANDOM}"""),
    (("--",), rf"{_OPTION}[ =](?:{_RANDOM}|(?<!-key[ =]){_QUOTED})"),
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
    rf"(?:(?:{_NAME}|_KEY|(?i:token)){_COLON}|{_IN_QUERY}(?:{_QUERY_NAME}|(?i:key))=|(?:{_OPTION}|--token)[ =]"
    rf"|(?i:bearer) |{_WEBHOOK}|\b(?={'|'.join(_PREFIXES)}|A[KS]IA|eyJ))"
    r"""(?=\S*+\Z|b?\\*+["'][^"']*+\Z)"""
    rf"|(?i:authorization){_COLON}(?=\S*+ ?\S*+\Z)|(?:{'|'.join(_PROGRAMS)})[\w.-]{{0,20}}+ (?=[^\n]{{0,200}}?-)"
    r"|https?://(?=[\w-]*+(?::[^\s/@]*+)?\Z)"
)
# The end of a line is searched this far for an opening.
_LONGEST_LINE = 4_096
# Compiling all forms would slow every program's start, and most texts need few of them.
_compiled = cache(re.compile)


def spans_in(text: str, *, only_exact: bool = False) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each secret. They may overlap, and have no order."""
    lowered = "" if only_exact else text.lower()
    forms = {form for part, forms in _FORMS_BY_PART.items() if part in lowered for form in forms}
    for pattern in (*[form for part, form in _EXACT_FORMS if part in text], *map(_compiled, forms)):
        for found in pattern.finditer(text):
            yield found.span(found.lastindex or 0)


def start_of_open_value(text: str) -> int:
    """Returns the position from which the text's unfinished last line may hold a secret, or else the text's length."""
    start = max(text.rfind("\n"), text.rfind("\r"), len(text) - _LONGEST_LINE - 1) + 1
    found = _compiled(_OPENING).search(text, start) if start < len(text) else None
    return found.end() if found else len(text)
