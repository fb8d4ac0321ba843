"""Says what looks like a password: the names of variables and options, and the forms of well-known credentials.

A shell job is refused if these rules find something, and alert messages mask what they find. They are guesses about
other people's secrets. A process's own secrets are known exactly, and `masking.py` masks those.
"""

import re

from raftsched.common.masking import NO_PORT, URL_LOGIN

_SECRET_NAME = re.compile(
    r"passw(?:or)?d|passphrase|(?<!by)(?<!com)pass(?![a-z])|pwd?$|(?<![a-z])(?:pwd?|auth)(?![a-z])|auth$"
    r"|secret|token(?!i[sz])|credential|webhook|(?:api|access|private)key|[_.-]keys?(?![a-z])|(?-i:^KEY(?![A-Z]))",
    re.IGNORECASE,
)
# These names say where, whose or of what kind a secret is, switch a prompt on or off, or are the shell's own.
_HARMLESS_NAME = re.compile(
    r"(?:file|path|dir|[_-](?:command|cmd|id|stdin|user|host|port|sock|type|size|length|age|expiry|ttl))\Z"
    r"|\A(?-i:(?:OLD)?PWD\Z|--no-|--ask-)",
    re.IGNORECASE,
)
# A path, a switch, or a value that is masked already.
_HARMLESS_VALUE = re.compile(r"~?(?:/[a-z0-9_.-]++){2,}|(?i:true|false|yes|no|none|on|off)|[0-9]?|\*++")
# One word of a shell command, with its quotes. An unclosed quote reaches to the end of the line.
SHELL_WORD = re.compile(r"""(?:\\.|"(?:\\.|[^"\\\n])*+"?|'[^'\n]*+'?|[^\s"'\\;&|<>()])++""")
_WORD = f"({SHELL_WORD.pattern})"
# The rest of a program's name, and some of its arguments.
_ARGUMENTS = r"[^\s|;&]{0,20}+(?=\s)(?:[^\n|;&]|&(?=\w)){0,300}?"
_LOGIN_OPTION = r"(?:-[A-Za-z]{0,9}u|--user)[ =]*+[^\s:]{1,200}+:"
# Each form has a description of its place, and a pattern whose only group is the secret, with any quotes.
FORMS = tuple(
    (place, re.compile(form))
    for place, form in (
        ("a URL", rf"://[^\s/:@?]*+:{NO_PORT}([^\s/]+)@"),
        ("a URL", URL_LOGIN),
        ("a URL", r"""[?&]key=([^\s"'&;|]++)"""),
        ("a URL", r"(?:hooks\.slack\.com/services|/api/webhooks)/([\w/-]++)"),
        ("a header", r"""(?i)authorization["']?: *+["']?(?:\w++ ++|(?=[^\s"']{16}))([^\s"']{6,}+)"""),
        ("a header", r"""(?i)(?:api-?key|["'-]token): *+([^\s"']{6,}+)"""),
        ("a header", r"(?i)\bbearer ([\w.~+/=-]{8,}+)"),
        ("the option -p", rf"(?:mysql|mariadb){_ARGUMENTS}\s-p{_WORD}"),
        ("the option -p", rf"(?:sshpass(?:\s++-[a-zA-Z])*?|\bmongo{_ARGUMENTS})\s++-p *+{_WORD}"),
        ("the option -a", rf"redis-cli{_ARGUMENTS}\s-a ++{_WORD}"),
        ("the option -u", rf"""curl{_ARGUMENTS}\s{_LOGIN_OPTION}([^\s"';|]++|{SHELL_WORD.pattern})"""),
        # The tokens of AWS, GitHub, GitLab, Slack, Stripe and raftsched, and JSON Web Tokens.
        ("a token", r"\b(rst_[0-9a-f]{32,}+|whsec_[A-Za-z0-9+/]{32,}+=*+)"),
        ("a token", r"\b(A[KS]IA[A-Z0-9]{16}|(?:gh[pousr]_|github_pat_|glpat-|xox[a-z]-|[rs]k_live_)[\w-]{10,}+)"),
        ("a token", r"(?<![\w-])(eyJ[\w-]{8,}+\.[\w-]++\.[\w-]++)"),
    )
)


def is_secret_name(name: str) -> bool:
    """Whether the name of a variable, option or field suggests that it holds a secret."""
    return bool(_SECRET_NAME.search(name)) and not _HARMLESS_NAME.search(name)


def is_secret(name: str, value: str) -> bool:
    """Whether the whole value of a variable, option or field looks like a secret. The value may be in quotes."""
    return is_secret_name(name) and not _HARMLESS_VALUE.fullmatch(value.strip("\"'"))
