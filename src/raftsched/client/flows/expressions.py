"""Reads from a function's bytecode the expressions that may name an error class, such as `s3.exceptions.NoSuchKey`.

The source may be missing, or newer than the loaded code. An expression of anything but variables, constants,
attributes, subscripts, tuples and calls is left out.
"""

import dis
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType
from typing import NamedTuple

_LOADS = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "LOAD_FAST")
# These leave the operands of the expression as they are.
_NEUTRAL = ("PUSH_NULL", "PRECALL", "EXTENDED_ARG", "NOP")
_LITERALS = (str, bytes, int, bool, type(None), tuple)


class Expression(NamedTuple):
    text: str
    # Whether it is the class of an `except`, an `except*` or a `suppress`.
    is_clause: bool = False
    has_call: bool = False


@lru_cache(maxsize=1024)
def expressions_in(code: CodeType) -> tuple[Expression, ...]:
    """Returns the clauses, and then the variables and attributes that are read without any call."""
    found = dict.fromkeys(one for one in _read(code) if one.is_clause or not one.has_call)
    return tuple(sorted(found, key=lambda one: not one.is_clause))


def _read(code: CodeType) -> Iterator[Expression]:
    # The top of the interpreter's stack, as far down as it is known.
    stack: list[Expression] = []
    keywords: tuple[str, ...] = ()
    constant: object = None
    for step in dis.get_instructions(code):
        name, value = step.opname, step.argval
        if step.is_jump_target:
            stack.clear()
        if name.startswith(_LOADS):
            # From Python 3.13 on, one instruction may load two variables.
            loaded = [Expression(one) for one in (value if isinstance(value, tuple) else [value])]
            stack += loaded
            yield from loaded
        elif name in ("LOAD_CONST", "LOAD_SMALL_INT") and type(constant := value) in _LITERALS:
            stack.append(Expression(repr(value)))
        elif name in ("LOAD_ATTR", "LOAD_METHOD") and stack:
            stack[-1] = stack[-1]._replace(text=f"{stack[-1].text}.{value}")
            yield stack[-1]
        elif (name == "BINARY_SUBSCR" or (name == "BINARY_OP" and step.argrepr == "[]")) and len(stack) > 1:
            key, owner = stack.pop(), stack.pop()
            stack.append(Expression(f"{owner.text}[{key.text}]", has_call=owner.has_call or key.has_call))
        elif name == "BUILD_TUPLE" and len(stack) >= value:
            items = _take(stack, value)
            text = "".join(f"{one.text}, " for one in items)
            stack.append(Expression(f"({text})", has_call=any(one.has_call for one in items)))
        elif name == "KW_NAMES":
            keywords = code.co_consts[step.arg or 0]
        elif name in ("CALL", "CALL_KW") and len(stack) > value + (name == "CALL_KW"):
            if name == "CALL_KW" and isinstance(constant, tuple):
                keywords = constant
                stack.pop()
            function, *arguments = _take(stack, value + 1)
            if function.text.rpartition(".")[2] == "suppress":
                yield from (one._replace(is_clause=True) for one in arguments)
            labels = [""] * (value - len(keywords)) + [f"{one}=" for one in keywords]
            text = ", ".join(label + one.text for label, one in zip(labels, arguments, strict=True))
            stack.append(Expression(f"{function.text}({text})", has_call=True))
            keywords = ()
        elif name not in _NEUTRAL:
            if name in ("CHECK_EXC_MATCH", "CHECK_EG_MATCH") and stack:
                yield stack[-1]._replace(is_clause=True)
            stack.clear()
            keywords = ()


def _take(stack: list[Expression], count: int) -> list[Expression]:
    return [stack.pop() for _ in range(count)][::-1]
