"""Decides whether a word such as "42" is the id or the name of a job or workflow, for REST and the command line."""

from dataclasses import dataclass

from raftsched.model.errors import InvalidField

BY = ("id", "name")


@dataclass(frozen=True, slots=True)
class Candidates:
    """The jobs or workflows that a word of digits could refer to."""

    # "job" or "workflow".
    kind: str
    word: str
    number: int
    # The namespace of the job or workflow whose id is `number`; None if there is none.
    namespace_of_id: str | None
    # The id of the job or workflow named `word` in the call's namespace, which is "default" if the call specifies none;
    # 0 if there is none.
    id_of_name: int

    def means_name(self, namespace: str, option: str) -> bool:
        """Whether the word is a name rather than an id.

        `namespace` is "" unless the call specifies one. `option` is the prefix of the option that the error suggests,
        such as "--by ". Raises InvalidField if the word is ambiguous, or is only an id in another namespace.
        """
        if self.id_of_name not in (0, self.number):
            if namespace and self.namespace_of_id != namespace:
                return True
            raise InvalidField(
                f"{self.word} may be an id, but it is also the name of {self.kind} {self.id_of_name}; "
                f"choose with {option}id or {option}name",
                field="by",
            )
        if namespace and self.namespace_of_id not in (None, namespace):
            message = f"{self.kind} {self.number} is in the namespace {self.namespace_of_id}, not in {namespace}"
            raise InvalidField(message, field="namespace")
        return False
