"""Enforces roles on a test's cluster, with the least roles that the manual names for an application."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from raftsched.client import AccessMode, Role, SyncClient, Worker
from raftsched.testing import LocalCluster
from raftsched.testing.node import ADDRESS


class Tokens(NamedTuple):
    """A token of each role. Only the admin's, which is for the test itself, reaches beyond the default namespace."""

    admin: str
    editor: str
    viewer: str
    worker: str


def enforce_roles(addresses: list[str]) -> Tokens:
    with SyncClient(addresses) as anybody:
        admin = anybody.create_token("admin", Role.ADMIN).token
        roles = (Role.EDITOR, Role.VIEWER, Role.WORKER)
        others = [anybody.create_token(role.lower(), role, namespace="default", queues=["*"]).token for role in roles]
    with SyncClient(addresses, token=admin) as client:
        client.set_access_mode(AccessMode.ENFORCE)
    return Tokens(admin, *others)


class ClusterWithRoles(LocalCluster):
    """A LocalCluster whose application has an editor's token, and `tasks_token` while its tasks run.

    `tasks_token` is a worker's at first. `client` has an admin's token.
    """

    def __init__(self, app: Worker, **options: Any) -> None:
        super().__init__(app, **options)
        self._app = app
        self.tokens = enforce_roles([ADDRESS])
        self.tasks_token = self.tokens.worker
        self.client = self._opened.enter_context(SyncClient([ADDRESS], token=self.tokens.admin))
        self._opened.callback(setattr, app, "token", app.token)
        app.token = self.tokens.editor

    @contextmanager
    def _work_loop(self, *arguments: Any) -> Iterator[Any]:
        self._app.token = self.tasks_token
        try:
            with super()._work_loop(*arguments) as work_loop:
                yield work_loop
        finally:
            self._app.token = self.tokens.editor
