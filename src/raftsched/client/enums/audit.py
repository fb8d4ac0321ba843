# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class CallerProof(StrEnum):
    """How a caller's name was authenticated.

    * UNSPECIFIED: The caller is anonymous.
    * STATED: The client has only stated the name. It is not verified.
    * CERTIFICATE: The name is the subject of the client's certificate.
    * TOKEN: The name is the name of the caller's token.
    * PROXY: The name is a user name that a trusted proxy has sent.
    """

    __module__ = "raftsched.client.types.audit"

    UNSPECIFIED = "UNSPECIFIED"
    STATED = "STATED"
    CERTIFICATE = "CERTIFICATE"
    TOKEN = "TOKEN"
    PROXY = "PROXY"
