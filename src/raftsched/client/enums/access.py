# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class Role(StrEnum):
    """A set of calls that a caller may make. Each of VIEWER, OPERATOR, EDITOR and ADMIN includes the permissions of
    those before it. A higher number does not mean more permissions.

    * VIEWER: May read.
    * OPERATOR: May also pause, resume, trigger, retry, replay and cancel.
    * EDITOR: May also create, update and delete.
    * ADMIN: May also manage grants, limits, alert channels, members and backups, and act as a worker.
    * WORKER: May run executions, claim dedup keys and read results.
    * APPLICATION: May do what EDITOR and WORKER may.
    * HOST: May only run executions and claim their starts, and reads nothing else.
    """

    __module__ = "raftsched.client.types.access"

    UNSPECIFIED = "UNSPECIFIED"
    VIEWER = "VIEWER"
    OPERATOR = "OPERATOR"
    EDITOR = "EDITOR"
    ADMIN = "ADMIN"
    WORKER = "WORKER"
    APPLICATION = "APPLICATION"
    HOST = "HOST"


class AccessMode(StrEnum):
    """Whether the nodes enforce roles.

    * OPEN: Every caller may do everything.
    * OBSERVE: Works like OPEN, but each node records the calls that ENFORCE would refuse or change; see ListRefusals.
    * ENFORCE: Every call needs a role that allows it.
    """

    __module__ = "raftsched.client.types.access"

    UNSPECIFIED = "UNSPECIFIED"
    OPEN = "OPEN"
    OBSERVE = "OBSERVE"
    ENFORCE = "ENFORCE"


class GrantKind(StrEnum):
    """The kind of principal that a grant gives its role to.

    * UNSPECIFIED: Means TOKEN.
    * CERTIFICATE: The name is the subject of a client certificate, such as "CN=billing".
    * PERSON: The name is a user name that a trusted proxy sends. The name "*" matches every person who has no other
      grant.
    """

    __module__ = "raftsched.client.types.access"

    UNSPECIFIED = "UNSPECIFIED"
    TOKEN = "TOKEN"
    CERTIFICATE = "CERTIFICATE"
    PERSON = "PERSON"
