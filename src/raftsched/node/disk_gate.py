"""Admits the commands of workers and callers that carry data only as far as the disks have headroom for them.

Suspending leases is not enough: the leases that are out may return gigabytes, and a running handler can go on writing.
A worker keeps a refused report and its lease, and sends the report again, so no attempt is lost.
"""

from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.model import key_writes
from raftsched.model.errors import TooManyRequests
from raftsched.node.disk_watch import COPIES, DiskWatch
from raftsched.state.results import Rejected, Result

# The operations that carry data, each with the size up to which it always passes. The API has already refused the small
# commands that add work, so those that arrive here are retries, changes of settings, or the ends of running steps.
_EXEMPT_BYTES = {
    **dict.fromkeys(("ack", "fail", "keep_notes", "signal_job", "check_wait", "write_keys"), 0),
    **dict.fromkeys(("create_jobs", "create_many", "spawn_children", "trigger_job", "ensure"), 4096),
    **dict.fromkeys(("set_cleanup", "continue_as_new"), 4096),
    **dict.fromkeys(("change_keys", "amend_journal", "update_job", "put_calendar", "change_schedules"), 4096),
}
# A step whose completion is refused runs again, although it has taken effect. So this operation may use half of the
# floor. No further step begins meanwhile, because work is suspended by then.
_ENDS_STEPS = "change_keys"


class DiskGate:
    """Only the core thread uses it. `_in_flight_bytes` is the size of the admitted commands that lack a result."""

    def __init__(self, watch: DiskWatch) -> None:
        self._watch = watch
        self._in_flight_bytes = 0

    def admit(self, command: command_pb2.Command, on_result: OnResult, *, members: int) -> OnResult | None:
        """Returns the callback with which to propose the command, or rejects the command and returns None."""
        exempt_bytes = _EXEMPT_BYTES.get(operation := command.WhichOneof("op") or "")
        if exempt_bytes is None or (size_bytes := command.ByteSize()) <= exempt_bytes:
            return on_result
        if operation == "write_keys" and all(map(key_writes.only_removes, command.write_keys.calls)):
            return on_result
        watch = self._watch
        admissible = watch.admissible_bytes() + (watch.floor_bytes // 2 // COPIES if operation == _ENDS_STEPS else 0)
        # On a tiny disk, a large command may reach into the floor. It would otherwise wait without a suspension.
        fits_alone = min(size_bytes, watch.floor_bytes // COPIES) <= admissible
        # Every other node may be admitting as much at this moment.
        if not fits_alone or (self._in_flight_bytes and (self._in_flight_bytes + size_bytes) * members > admissible):
            refusal = watch.refusal() if watch.is_suspended and not fits_alone else None
            on_result(Rejected(refusal or TooManyRequests("The disks are filling up fast; try again.")))
            return None
        self._in_flight_bytes += size_bytes

        def finish(result: Result) -> None:
            self._in_flight_bytes -= size_bytes
            on_result(result)

        return finish
