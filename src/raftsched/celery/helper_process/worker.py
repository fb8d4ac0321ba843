"""The SDK's worker as the helper runs it: its handlers claim their own starts, and outlast an outage."""

import logging
from collections.abc import Sequence
from pathlib import Path

from raftsched.celery.beat.ticks import DeclaringWorker
from raftsched.celery.options import Options
from raftsched.celery.protocol import Setup
from raftsched.client import TlsFiles
from raftsched.client.worker.link import Link
from raftsched.client.worker.recording import RecordingWorker
from raftsched.client.worker.session import Session
from raftsched.client.worker.session_records import Record, SessionRecords
from raftsched.v1.worker_pb2 import LeaseBatch, Welcome

logger = logging.getLogger(__name__)


class HelperWorker(RecordingWorker, DeclaringWorker):
    """Its prefetch is the Celery worker's: the SDK leases quick jobs ahead, and releases those that find no slot."""

    def __init__(self, options: Options, setup: Setup, credentials: TlsFiles | None) -> None:
        super().__init__(
            options.addresses,
            name=setup.name,
            namespace=options.namespace,
            credentials=credentials,
            token=options.token,
            keep_output=False,
            stop_on_lapse=False,
            grace=1.0,
        )
        if not setup.leases_ahead:
            self.prefetch_limit = 1
        self._run_grace_ms = int(options.visibility_timeout * 1000)
        # The session and the leases of an earlier helper. Set it before the worker serves.
        self.resumed: tuple[Welcome, Sequence[LeaseBatch]] | None = None
        # All processes of the Celery worker lock this record, which stands for one session after the other.
        self._shared_record: Record
        if setup.record is not None:
            self._shared_record = Record(Path(setup.record[0]), 0, setup.record[1])
            self.state_directory = self._shared_record.path.parent.parent

    @property
    def session(self) -> Session | None:
        return None if self._link is None else self._link.session

    def _start_link(self, link: Link) -> None:
        link.run_grace_ms = self._run_grace_ms
        if self.resumed is not None:
            link.resume(*self.resumed)
        link.start()

    def _kind(self) -> Sequence[str]:
        return [f"Celery workers of the namespace {self.namespace}"]

    def _record_session(self, records: SessionRecords, session: int) -> Record | None:
        try:
            return records.assign(self._shared_record, session)
        except OSError as error:
            logger.warning("cannot record the session, so a crash may delay tasks by visibility_timeout: %s", error)
            return None
