"""Celery's result backend. A task's state is one key, and a task without one is PENDING."""

import logging
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import timedelta
from functools import cached_property, partial
from typing import Any

from celery import Celery, current_task, exceptions, signals, states
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import TaskRevokedError, WorkerShutdown
from celery.result import ResultSet
from celery.utils.threads import Local, release_local

from raftsched.celery import sender_internals
from raftsched.celery.broker import is_in_task
from raftsched.celery.results import deferred, read_ahead, store, waiting
from raftsched.celery.results.callbacks import Callbacks
from raftsched.celery.results.chords import Chords
from raftsched.celery.results.progress import NOT_STARTED, Progress
from raftsched.celery.results.store import BackendUnavailable, Store, keep_of, name_of
from raftsched.client.errors import RaftschedError
from raftsched.client.types.key_values import KeyValue, KeyWrite

logger = logging.getLogger(__name__)

# Celery's record of a task: "status", "result", "traceback" and more.
Meta = dict[str, Any]

# Set while Celery ends a task: the requests that have joined their chords together with their results.
_joined: ContextVar[list[Any] | None] = ContextVar("joined", default=None)
# Has `progress` once the task of this thread or greenlet has reported a state. Its coroutines share that, whereas each
# would get its own value of a context variable.
_running = Local()


class Backend(KeyValueStoreBackend):  # type: ignore[misc]
    """All threads of a process share one. It calls the cluster only to store or to read something."""

    supports_native_join = supports_autoexpire = supports_result_compression = supports_failure_expires = True
    # A group then calls the callbacks of `then` once its results are fetched.
    is_async = True

    def __init__(self, app: Celery, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url, **options)
        self.thread_safe = True
        failure_expires = app.conf.get("result_failure_expires")
        self.failure_expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires)
        self._callbacks = Callbacks(self.fetch)
        read_ahead.install()

    def __reduce__(self, args: Sequence[object] = (), kwargs: Mapping[str, object] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    @cached_property
    def store(self) -> Store:
        return Store(self.app, self.url)

    @cached_property
    def _chords(self) -> Chords:
        return Chords(self, self.store)

    @property
    def _deferred(self) -> deferred.DeferredWrites:
        return deferred.writes_for(self.store.broker)

    def as_uri(self, include_password: bool = False) -> str:  # noqa: ARG002
        return self.store.broker.url

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        return isinstance(exc, BackendUnavailable)

    # --- keys ---

    def get(self, key: bytes | str) -> bytes | None:
        read, progress = partial(read_ahead.read, self, name := name_of(key)), _progress()
        return self._value_of(name, progress.look(read) if progress is not None and progress.key == name else read())

    def mget(self, keys: Iterable[bytes | str]) -> list[bytes | None]:
        _flush_progress(names := [*map(name_of, keys)])
        found = self.store.read(names)
        return [self._value_of(name, found.get(name)) for name in names]

    def _value_of(self, name: str, stored: bytes | None) -> bytes | None:
        """A large state may be replaced while its parts are read."""
        while (value := self.store.unpack(stored)) is None and stored is not None:
            if stored == (stored := self.store.read([name]).get(name)):
                break
        return value

    def set(
        self, key: bytes | str, value: bytes | str, expires: float | timedelta | None = None, **policy: Any
    ) -> None:
        """Replaces any value, even a success."""
        if policy:
            logger.warning("the result backend ignores %s in `set`; its option send_timeout applies", ", ".join(policy))
        self._deferred.discard(name := name_of(key))
        put = self._put(name, value, keep_of(self.expires if expires is None else self.prepare_expires(expires)))
        before = self.store.read([name]).get(name)
        self.store.write([KeyWrite.delete(name), put, *(store.part_deletes(before) if before != put.value else ())])

    def expire(self, key: bytes | str, value: float | timedelta) -> bool:
        """Keeps a key for `value` seconds from now, and deletes it for 0 or less. Returns whether it had a value."""
        _flush_progress([name := name_of(key)])
        seconds, existed = float(self.prepare_expires(value)), False

        def renew(found: KeyValue) -> list[KeyWrite]:
            nonlocal existed
            existed = (unpacked := self.store.unpack(found.value)) is not None
            if unpacked is None or seconds <= 0:
                return []
            return [self._put(name, unpacked, keep_of(seconds), is_final=found.final)]

        self.store.update(name, renew)
        if seconds <= 0:
            self.delete(key)
        return existed

    def delete(self, key: bytes | str) -> None:
        self._deferred.discard(name := name_of(key))
        self.store.write([KeyWrite.delete(name), *store.part_deletes(self.store.read([name]).get(name))])

    def _put(self, name: str, value: bytes | str, keep_s: float, *, is_final: bool = False) -> KeyWrite:
        return KeyWrite.put(name, self.store.pack(name, value, keep_s), keep=keep_s, final=is_final)

    def _key_of(self, task_id: str) -> str:
        return name_of(self.get_key_for_task(task_id))

    # --- states ---

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **_options: Any
    ) -> Any:
        """SUCCESS is final. Any other state can be replaced, as FAILURE is by a replay."""
        key, value = self._key_of(task_id), self._encode_meta(task_id, result, state, traceback, request)
        keep_s = keep_of(self.failure_expires if state == states.FAILURE else self.expires)
        is_progress = state not in states.READY_STATES and state != states.RETRY
        if is_in_task() and current_task.request.id == task_id:
            if is_progress:
                progress, put = self._progress_of(key), self._put(key, value, keep_s)
                (progress.start if sender_internals.is_automatic_start(state, result) else progress.report)(put)
                return result
            # A task may report more states after an outcome that it has stored itself.
            release_local(_running)
        self._deferred.discard(key, waits=state != states.SUCCESS)
        put, joined = self._put(key, value, keep_s, is_final=state == states.SUCCESS), _joined.get()
        if joined is not None and state in states.READY_STATES and _is_member(request) and request.id == task_id:
            self._chords.join(request, state, result, put)
            joined.append(request)
        else:
            self.store.write([put, *(self.store.replaced_parts(put) if is_progress else ())])
        return result

    def _progress_of(self, key: str) -> Progress:
        if (progress := _progress()) is None or progress.key != key:
            _running.progress = progress = Progress(self.store.broker, key, self._status_of)
        return progress

    def _status_of(self, stored: bytes | None) -> str | None:
        """Returns None for a large state, whose parts it does not read."""
        if stored is None:
            return str(states.PENDING)
        return str(self.decode(value)["status"]) if (value := store.inline_value(stored)) else None

    def _encode_meta(self, task_id: str, result: Any, state: str, traceback: str | None, request: Any) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        return self.encode(meta | {"task_id": task_id.decode() if isinstance(task_id, bytes) else task_id})

    def on_task_call(self, _producer: object, task_id: str) -> dict[str, object]:
        """A retry or a replacement has the running task's id, and its states must follow that task's progress."""
        _flush_progress([self._key_of(task_id)])
        return {}

    def process_cleanup(self) -> None:
        """Celery calls this after each task. One that has stored no outcome ends once its progress is stored."""
        if (progress := _progress()) is not None:
            release_local(_running)
            progress.flush()

    def mark_as_done(self, *args: Any, **kwargs: Any) -> Any:
        with _ending():
            return super().mark_as_done(*args, **kwargs)

    def mark_as_failure(self, *args: Any, **kwargs: Any) -> Any:
        with _ending():
            return super().mark_as_failure(*args, **kwargs)

    # For the command `revoke`, a worker's main loop reads and writes the state of each id. Both are left to the thread.

    def get_state(self, task_id: str) -> Any:
        return states.PENDING if sender_internals.is_unconfirmed_revoke() else super().get_state(task_id)

    def mark_as_revoked(self, task_id: str, reason: str = "", *args: Any, **kwargs: Any) -> Any:
        if sender_internals.is_unconfirmed_revoke():
            return self._deferred.put_if_absent(self._key_of(task_id), partial(self._revoking_write, task_id, reason))
        with _ending():
            return super().mark_as_revoked(task_id, reason, *args, **kwargs)

    def _revoking_write(self, task_id: str, reason: str, found: KeyValue) -> list[KeyWrite]:
        """Leaves the state of a task that has started to the worker that runs it."""
        if self._status_of(found.value) not in NOT_STARTED:
            return []
        error = self.encode_result(TaskRevokedError(reason), states.REVOKED)
        meta = self._encode_meta(task_id, error, states.REVOKED, None, None)
        return [self._put(self._key_of(task_id), meta, keep_of(self.expires))]

    # --- waiting ---

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = None,  # noqa: ARG002
        no_ack: bool = True,  # noqa: ARG002
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        READY_STATES: Collection[str] = states.READY_STATES,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields each task once it is ready. `on_message` also gets the other states that the wait sees."""
        ids = {self._key_of(task_id): task_id for task_id in task_ids}
        versions = dict.fromkeys(ids, 0)
        if max_iterations:
            values = zip(ids, self.mget(map(self.get_key_for_task, ids.values())), strict=True)
            changes: Iterable[tuple[str, bytes]] = [(key, value) for key, value in values if value]
        else:
            changes = waiting.changes(self.store, versions, timeout, on_interval)
        for key, value in changes:
            meta = self.decode_result(value)
            if on_message is not None:
                on_message(meta)
            if meta["status"] == states.SUCCESS:
                self._cache[ids[key]] = meta
            if meta["status"] in READY_STATES:
                del versions[key]
                yield ids[key], meta

    def wait_for(self, task_id: str, timeout: float | None = None, *args: Any, **options: Any) -> Meta:
        self._ensure_not_eager()
        options |= zip(("interval", "no_ack", "on_interval"), args, strict=False)
        ((_, meta),) = self.get_many([task_id], timeout, **options)
        return meta

    def wait_for_pending(self, result: Any, callback: Any = None, propagate: bool = True, **options: Any) -> Any:
        """As on Redis, `on_message` also gets the states of the result's parents, such as a chord's members."""
        self._ensure_not_eager()
        parents = read_ahead.leaves(result._parents() if options.get("on_message") else ())
        ids = [one.id for one in parents if one._cache is None and one.backend is self][: waiting.POLLED_KEYS - 1]
        meta = next(meta for task_id, meta in self._wait([*ids, result.id], **options) if task_id == result.id)
        if (on_interval := options.get("on_interval")) and meta["status"] != states.SUCCESS:
            # As on Redis, the error of a parent precedes the ChordError that it has caused.
            on_interval()
        result._maybe_set_cache(meta)
        self._callbacks.call_ready()
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        self._ensure_not_eager()
        unfinished = []
        for one in result.results:
            if isinstance(one, ResultSet):
                yield one.id, one.results
            elif one._cache:
                yield one.id, one._cache
            else:
                unfinished.append(one)
        yield from _fulfilling(unfinished, partial(self._wait, **options))
        self._callbacks.call_ready()

    def _wait(self, task_ids: Iterable[str], on_interval: Any = None, **options: Any) -> Iterator[tuple[str, Meta]]:
        def on_tick() -> None:
            self._callbacks.call_ready()
            if on_interval:
                on_interval()

        return self.get_many(task_ids, on_interval=on_tick, **options)

    def fetch(self, results: Sequence[Any], wait_s: float) -> None:
        """Fulfills those of the results that are ready within `wait_s`. The others stay for the next call."""
        with suppress(exceptions.TimeoutError):
            deque(_fulfilling(results, partial(self.get_many, timeout=wait_s)), maxlen=0)

    def add_pending_result(self, result: Any, weak: bool = False, start_drainer: bool = True) -> Any:  # noqa: ARG002
        if owner := sender_internals.callback_owner():
            self._callbacks.add(result, is_weak=weak, is_for_group=owner == "group")
        return result

    def remove_pending_result(self, result: Any) -> Any:
        self._callbacks.remove(result)
        return result

    # --- chords ---

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **_options: object) -> None:
        self._chords.begin(header_result_args[0], header_result_args[1], body)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chords.expect(group_id, chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        for one in read_ahead.leaves([result]):
            self._chords.grow(group_id, one.id)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_options: object) -> None:
        if _is_member(request) and not any(request is one for one in _joined.get() or ()):
            self._chords.join(request, state, self.encode_result(result, state))


@contextmanager
def _ending() -> Iterator[None]:
    token = _joined.set([])
    try:
        yield
    finally:
        _joined.reset(token)


def _is_member(request: Any) -> bool:
    return all(getattr(request, name, None) for name in ("chord", "group", "id"))


def _progress() -> Progress | None:
    return getattr(_running, "progress", None)


def _flush_progress(names: Collection[str]) -> None:
    """Waits for the running task's deferred state, if its key is among these."""
    if (progress := _progress()) is not None and progress.key in names:
        progress.flush()


def _fulfilling(
    results: Iterable[Any], wait: Callable[[Iterable[str]], Iterator[tuple[str, Meta]]]
) -> Iterator[tuple[str, Meta]]:
    """Yields each task once it is ready, after giving its state to its results, which call their callbacks."""
    by_id: dict[str, list[Any]] = {}
    for one in results:
        by_id.setdefault(one.id, []).append(one)
    for task_id, meta in wait(by_id):
        for one in by_id[task_id]:
            one._maybe_set_cache(meta)
        yield task_id, meta


def check_cluster(app: Celery) -> None:
    """Raises NodeTooOld if the application's results are for a cluster that cannot store them."""
    if isinstance(app.backend, Backend):
        app.backend.store.check_level()


@signals.worker_ready.connect  # type: ignore[untyped-decorator]
def _check_worker(sender: Any, **_signal: object) -> None:
    """Stops a worker of another broker before its first task. Celery would only log any other exception."""
    try:
        check_cluster(sender.app)
    except BackendUnavailable as error:
        logger.warning("the result backend cannot be reached yet: %s", error)
    except RaftschedError as error:
        logger.critical("the worker cannot store its results: %s", error)
        raise WorkerShutdown(1) from error
