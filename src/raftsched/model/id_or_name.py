"""Decides whether a word such as "42" is the id or the name of a job or workflow, for REST and the command line."""

from dataclasses import dataclass

from raftsched.model.errors import InvalidField

BY = ("id", "name")


@dataclass(frozen=True, slots=True)
class Candidates:
    """The things that a word could mean."""

    # "job" or "workflow".
    kind: str
    word: str
    number: int
    # The namespace of the thing whose id is `number`; None if there is no such thing.
    namespace_of_id: str | None
    # The id of the thing whose name is `word`, in the call's namespace or else in "default"; 0 if there is none.
    id_of_name: int

    def means_name(self, namespace: str, option: str) -> bool:
        """`namespace` is "" unless the call states it. `option` starts the caller's way to choose, such as "--by ".

        Raises InvalidField if the word could mean two things, or only a thing of another namespace.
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
