"""Lists the request type of every unary method of the public API."""

from importlib import import_module
from pkgutil import iter_modules

from google.protobuf.message import Message

from raftsched import v1

FILES = [import_module(f"{v1.__name__}.{one.name}") for one in iter_modules(v1.__path__) if one.name.endswith("_pb2")]
REQUESTS: dict[str, type[Message]] = {
    f"/{service.full_name}/{method.name}": getattr(file, method.input_type.name)
    for file in FILES
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if not method.server_streaming
}
