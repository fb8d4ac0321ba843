"""The random calls of ChildService and of steps, and the checks of rules 12 and 16. `operations.py` draws them."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

from google.protobuf.message import Message

from raftsched.client import JobSpec, Parent, Waiting
from raftsched.client.messages.convert import job_message
from raftsched.v1 import child_pb2, dedup_pb2
from tests.reference.jobs import (
    ENDS,
    PAUSE,
    PAUSED_STEP,
    SLEEP,
    SUSPENDED,
    Entry,
    Execution,
    Identity,
    Job,
    Upload,
    Wait,
)
from tests.reference.specs import Specs, describe
from tests.reference.world import RuleBroken, Step, World, attempt, expect

RULE = 12
JOURNAL_RULE = 16
_STEPS = (PAUSED_STEP, PAUSED_STEP, "mail")
_KEYS = ("", "", "more")
_SIGNALS = ("paid", "paid", "sent")

# --- handlers ---


def spawn(world: World, step: Step, parent: Execution) -> None:
    """Begins an upload with a new list, or continues one. It may stop early, repeat a page, or send a late one."""
    rng, family, token = step.rng, parent.family, world.tokens[parent.id]
    key, specs = rng.choice(_KEYS), Specs(rng, world.features)
    upload = earlier = family.uploads.get(key)
    if earlier is None or earlier.token != token or rng.random() < 0.5:
        children = [specs.child() for _ in range(rng.choice((0, 1, 1, 2, 2, 3)))]
        number = 1 + max((one.number for one in family.uploads.values() if one.token == token), default=0)
        upload = family.uploads[key] = Upload(token, number, children)
    step.text += f", spawn {key!r} [{'; '.join(map(describe, upload.specs))}] from {upload.sent}"
    while _send_page(world, step, parent, key, upload):
        if earlier not in (None, upload):
            late = _page(parent, key, earlier, len(earlier.specs), is_last=True)
            expect(_call(world, "SpawnChildren", late), False, RULE)
        if rng.random() < 0.3:
            step.text += f" interrupted at {upload.sent}"
            return


def _send_page(world: World, step: Step, parent: Execution, key: str, upload: Upload) -> bool:
    """Returns whether the upload needs another page."""
    family, end = parent.family, upload.sent + step.rng.randint(1, 3)
    request = _page(parent, key, upload, end, is_last=end > len(upload.specs))
    upload.sent_ms += [world.node.now_ms] * len(request.jobs)
    for _ in range(step.rng.randint(1, 2)):
        response = _call(world, "SpawnChildren", request)
        if not expect(response, key in family.spawns or not parent.is_cancel_requested, RULE):
            return False
        family.has_begun = True
        if request.last and key not in family.spawns:
            ids = [child.job_id for child in world.client.children(parent.id) if child.key == key]
            _compare("the number of children", len(ids), len(upload.specs))
            world.model.spawn(parent, key, upload, ids)
            step.text += f" -> {ids}"
        made = family.spawns.get(key)
        _compare("the spawn", (response.spawn, response.count), (made.number, len(made.children)) if made else (0, 0))
    return key not in family.spawns


def _page(parent: Execution, key: str, upload: Upload, end: int, *, is_last: bool) -> Message:
    return child_pb2.SpawnChildrenRequest(
        execution_id=parent.id,
        token=upload.token,
        key=key,
        upload=upload.number,
        offset=upload.sent,
        jobs=[job_message(spec, "") for spec in upload.specs[upload.sent : end]],
        last=is_last,
    )


def wait(world: World, step: Step, parent: Execution) -> None:
    """Usually repeats the execution's last wait, as a handler does that starts again."""
    rng, family = step.rng, parent.family
    if family.wait and rng.random() < 0.6:
        drawn = family.wait
    elif rng.random() < (0.15 if family.spawns else 0.8):
        others = (rng.choice(("sent", "lost")),) if parent.strict is not None and rng.random() < 0.4 else ()
        drawn = Wait(signal="paid" if others else rng.choice(_SIGNALS), repeat=rng.randrange(2), other_signals=others)
    else:
        through = rng.randint(0, len(family.spawns))
        drawn = Wait(rng.randrange(through or 1), through, fail_fast=rng.random() < 0.4)
    timeout_ms = rng.choice((None, None, None, 0, 30_000, 100_000))
    if drawn.signals == ("sent",) and timeout_ms is not None and parent.strict is not None:
        drawn = drawn._replace(signal=PAUSE if timeout_ms == 100_000 else SLEEP)
    _check_wait(world, step, parent, drawn, timeout_ms)


def _check_wait(world: World, step: Step, parent: Execution, drawn: Wait, timeout_ms: int | None) -> None:
    rng, family = step.rng, parent.family
    identity = family.resolved(drawn).identity
    timeout_ms = family.timeouts_ms.setdefault(identity, timeout_ms)
    timeout = None if timeout_ms is None else timedelta(milliseconds=timeout_ms)
    request = child_pb2.CheckWaitRequest(
        **_lease(world, parent), **drawn._asdict(), timeout=timeout, strict=parent.strict
    )
    if parent.spec.at_most_once or world.model.refuses_wait(parent, drawn, timeout_ms):
        step.text += f", wait {tuple(drawn)} again"
        expect(_call(world, "CheckWait", request), False, RULE)
        return
    entry = world.model.check_wait(parent, drawn, timeout_ms)
    step.text += f", wait {tuple(drawn)} for {timeout} with strict={parent.strict} -> {entry.outcome}"
    has_failed_fast = drawn.fail_fast and (entry.failed_spawns or not {*entry.states} <= ENDS.keys())
    ended = "CHILD_FAILED" if has_failed_fast else "DONE"
    outcome = {"PENDING": "SUSPEND", "TIMED_OUT": "TIMED_OUT"}.get(entry.outcome, ended)
    for _ in range(rng.randint(1, 2)):
        expect(response := _call(world, "CheckWait", request), True, RULE)
        _compare("the outcome", child_pb2.WaitOutcome.Name(response.outcome), f"WAIT_OUTCOME_{outcome}")
        _compare("the value", response.value, entry.value)
        _compare("the entry", _real_entry(response.entry), _expected_entry(identity, entry), JOURNAL_RULE)
        _compare_counts(parent, response.children, entry.states)


def cancel_children(world: World, step: Step, parent: Execution) -> None:
    if spawns := [*parent.family.spawns.items()]:
        key, chosen = step.rng.choice(spawns)
        step.text += f", cancel spawn {chosen.number}"
        for child in chosen.children:
            # A spawn of this step may have fired the child, which the model otherwise follows only afterwards.
            if child in world.model.due() and any(world.client.executions(child.id)):
                world.model.fire(child)
        request = child_pb2.CancelChildrenRequest(**_lease(world, parent), spawn=chosen.number)
        expect(_call(world, "CancelChildren", request), True, RULE)
        world.model.cancel_children(parent, key)


def make_step(world: World, step: Step, execution: Execution) -> None:
    """Claims a step, and usually completes it. Like an SDK, it passes over the errors that this run has got."""
    rng, name, lease = step.rng, step.rng.choice(_STEPS), _lease(world, execution)
    earlier = execution.family.calls_of(name)
    if any(one.outcome == "PENDING" and one.run == execution.run for one in earlier):
        return
    repeat = sum(one.outcome == "FAILED" and (one.is_handled or one.run == execution.run) for one in earlier)
    call = None if execution.strict is None else child_pb2.StepCall(execution_id=execution.id, repeat=repeat)
    key = {"namespace": execution.job.spec.namespace, "key": f"{execution.job.id}@{execution.time_ms}/step/{name}"}
    step.text += f", step {name} #{repeat}"
    # Some runs are on a worker that gives every step the run's key.
    wants_own = call is not None and sum(execution.run) % 4 > 0
    if wants_own:
        call.uses_own_key = True
    is_own, renewals = world.model.step_key(execution, name, wants_own=wants_own)
    claim = dedup_pb2.ClaimRequest(**key, **lease, keep_while_unfinished=True, step=call)
    has_ended = any(one.outcome in ("DONE", "RESULT_LOST") for one in earlier)
    if is_own and not (wants_own or has_ended or execution.is_cancel_requested):
        response = world.call("dedup", "Claim", claim)
        _compare("the claim", (response.claimed, response.completed), (False, False), JOURNAL_RULE)
        return
    entry = world.model.begin_step(execution, name, repeat)
    if not expect(response := attempt(world.call, "dedup", "Claim", claim), entry is not None, JOURNAL_RULE):
        return
    _compare("the claim", (response.claimed, response.result), (entry.outcome == "PENDING", entry.value), JOURNAL_RULE)
    if response.claimed:
        execution.family.step_keys[name] = is_own, renewals
        check_key(execution, name, renewals, response.step_key, is_own=is_own)
    outcome = rng.choice(("PENDING", "DONE", "DONE", *(("FAILED",) * 4 + ("RESULT_LOST",) if call else ())))
    if not response.claimed or outcome == "PENDING":
        return
    step.text += f" -> {outcome}"
    completion = dedup_pb2.CompleteRequest(**key, token=lease["token"], step=call)
    if outcome == "DONE":
        completion.result = b"%d" % lease["token"]
    else:
        completion.step.error.message, completion.step.result_lost = "declined", outcome == "RESULT_LOST"
    if is_retried := outcome == "FAILED" and rng.random() < 0.4:
        completion.step.is_retried = True
        step.text += ", to be retried"
    world.model.end_step(execution, entry, outcome, completion.result, is_retried=is_retried, is_own=is_own)
    duplicates = rng.sample([("Claim", claim), ("Complete", completion)], rng.randint(0, 2))
    for method, request in [("Complete", completion), *duplicates]:
        expect(attempt(world.call, "dedup", method, request), True, JOURNAL_RULE)
    if (name, outcome) == (PAUSED_STEP, "FAILED") and rng.random() < 0.4:
        _check_wait(world, step, execution, Wait(signal=PAUSE, repeat=repeat), 100_000)


def check_key(execution: Execution, name: str, renewals: int, key: str, *, is_own: bool) -> None:
    _compare("whether the step has its own key", bool(key), is_own, JOURNAL_RULE)
    if is_own:
        seen = execution.family.seen_keys
        _compare("the step's key", key, seen.setdefault((name, renewals), key), JOURNAL_RULE)
        _compare("the number of different keys", len({*seen.values()}), len(seen), JOURNAL_RULE)


def amend(world: World, step: Step, execution: Execution) -> None:
    """Adds a patch, sends a warning, or names a failure as unhandled."""
    if execution.strict is None:
        return
    family, name = execution.family, step.rng.choice(_STEPS)
    spawns = [spawn for spawn in family.spawns.values() if spawn.failed and not spawn.is_cancelled]
    match step.rng.choice(("patch", "step", *["warning"] * bool(family.journal), *spawns)):
        case "patch":
            fields = {"patch": name}
            world.model.patch(execution, name)
        case "step":
            fields = {"unhandled_steps": [name]}
            world.model.unhandle_step(family, name)
        case "warning":
            fields, execution.warned_run = {"warning": "the run has left its journal"}, execution.run
        case chosen:
            fields = {"unhandled_spawns": [chosen.number]}
            world.model.unhandle_spawn(family, chosen)
    step.text += f", amend {fields}"
    request = child_pb2.AmendJournalRequest(**_lease(world, execution), **fields)
    expect(_call(world, "AmendJournal", request), True, JOURNAL_RULE)


def replay_from_entry(world: World, step: Step, dead: Execution) -> None:
    """Names any entry of the journal, so some replays are refused."""
    model, client, calls = world.model, world.clients[step.namespace], [*dead.family.journal.items()]
    (kind, name, _), _ = calls[position := step.rng.randrange(len(calls))]
    names = [name] if kind == "STEP" else name[2] if kind == "WAIT" else []
    from_entry = step.rng.choice([f"@{position}", *names])
    step.text, step.targets, step.ends = f"replay {dead.id} of {dead.job} from {from_entry}", [dead.job], False
    start = model.start_of(dead, from_entry)
    if expect(
        preview := attempt(client.preview_replay, dead.id, from_entry=from_entry), start is not None, JOURNAL_RULE
    ):
        finished = [
            call[1] for call, one in calls[start:] if call[0] == "STEP" and one.outcome in ("DONE", "RESULT_LOST")
        ]
        _compare("the finished steps", [*preview.finished_steps], finished, JOURNAL_RULE)
    step.is_audited = start is not None and not dead.refuses_replay and model.has_places_for([dead])
    if expect(attempt(client.replay, [dead.id], from_entry=from_entry), step.is_audited, JOURNAL_RULE):
        model.replay(dead, keep_progress=False, start=start)


def _lease(world: World, execution: Execution) -> dict[str, int]:
    return {"execution_id": execution.id, "token": world.tokens[execution.id]}


def _call(world: World, method: str, request: Message) -> Any:
    """Like `attempt`, for the calls that the SDK makes only inside a handler."""
    return attempt(world.call, "children", method, request)


# --- users ---


def send_signal(world: World, step: Step) -> None:
    """Signals a job or an execution, preferably one that waits for a signal."""
    rng = step.rng
    if not (jobs := [job for job in world.model.present() if job.spec.namespace == step.namespace]):
        return
    weights = [1 + 20 * any(one.family.wait and one.family.wait.signal for one in job.unfinished) for job in jobs]
    (job,) = step.targets = rng.choices(jobs, weights)
    known = job.unfinished or [one for one in job.executions[-1:] if not one.is_removed]
    execution = rng.choice(known) if known and rng.random() < (0.9 if job.recurs else 0.3) else None
    name, value = rng.choice(_SIGNALS), rng.choice((b"password-1", b"password-2"))
    if name == "sent" and execution and execution.family.wait and execution.family.wait.is_sleep:
        name = SLEEP
    step.text, step.rule = f"signal {name} = {value} to {f'{execution.id} of ' if execution else ''}{job}", RULE
    _signal(world, step, job, execution, name, value, distinct=name != SLEEP and job.id % 3 == 0)


def send_events(world: World, step: Step, flow: Execution) -> None:
    """Sends a few signals to the flow, most of them as an outbox does."""
    rng = step.rng
    for _ in range(rng.randint(1, 4)):
        name, value, distinct = rng.choice(_SIGNALS), rng.choice((b"password-1", b"password-2")), rng.random() < 0.7
        step.text += f", get the {'distinct ' * distinct}signal {name} = {value}"
        _signal(world, step, flow.job, flow, name, value, distinct=distinct)
    world.reached |= {"queued signal"} if any(flow.signals.queued.values()) else set()


def wait_for_event(world: World, step: Step, flow: Execution) -> None:
    _check_wait(world, step, flow, Wait(signal="paid", other_signals=("sent",) * (flow.strict is not None)), None)


def _signal(
    world: World, step: Step, job: Job, execution: Execution | None, name: str, value: bytes, *, distinct: bool
) -> None:
    client = world.clients[step.namespace]
    is_new = world.model.signal(job, execution, name, value, distinct=distinct)
    if distinct:
        receiver = {"execution_id": execution.id} if execution else {"id": job.id}
        request = child_pb2.SignalJobRequest(
            **receiver, signal=name, value=value, encoding="RESULT_ENCODING_BYTES", distinct=True
        )
        response = _call(world, "SignalJob", request)
        if isinstance(response, child_pb2.SignalJobResponse):
            response = not response.existed
    else:
        response = attempt(client.signal_execution if execution else client.signal, (execution or job).id, name, value)
    if expect(response, is_new is not None, RULE):
        _compare("whether the signal is new", response, is_new)
        step.is_audited |= is_new


def misuse_tree(world: World, step: Step) -> None:
    """Makes a call that must be refused. The retry of a suspended execution is accepted only in a step's pause."""
    client, calls = world.clients[step.namespace], {}
    jobs = [job for job in world.model.present() if job.spec.namespace == step.namespace]
    suspended = [one for job in jobs for one in job.unfinished if one.state == "SUSPENDED"]
    if paused := next((one for one in suspended if one.family.wait.signal == PAUSE), None):
        step.text, step.rule = f"retry {paused.id} in its pause", JOURNAL_RULE
        expect(attempt(client.retry_execution, paused.id), True, JOURNAL_RULE)
        world.model.end_pause(paused)
        return
    if children := [job for job in jobs if job.is_needed]:
        child = step.rng.choice(children)
        calls[f"depend on {child}"] = client.create_spec, JobSpec("mail", depends_on=[child.id])
        calls[f"trigger {child}"] = client.trigger, child.id
        calls[f"delete {child}"] = client.delete, child.id
    if leased := [one for job in jobs for one in job.unfinished if one.attempts]:
        one, spec = step.rng.choice(leased), Specs(step.rng, world.features).child()
        if one.state in SUSPENDED:
            calls[f"retry {one.id}"] = client.retry_execution, one.id
        # Without a lease, even a valid child is refused.
        oddities = [{"name": "child"}, {"namespace": "other"}] + [{"key": "post"}] * ("job keys" in world.features)
        odd = step.rng.choice(oddities) if one.state == "RUNNING" else {}
        page = _page(one, "odd", Upload(world.tokens[one.id], 1, [replace(spec, **odd)]), 1, is_last=True)
        calls[f"spawn {odd} under {one.id}, which is {one.state}"] = _call, world, "SpawnChildren", page
    if calls:
        step.text, step.rule = step.rng.choice([*calls]), RULE
        expect(attempt(*calls[step.text]), False, RULE)


# --- checks ---


def trees_are_shown(world: World, step: Step) -> Iterator[str]:
    """Compares each execution's wait and counts, and the list of one execution's children with their results."""
    parents = []
    for one in world.model.executions():
        real, family = world.seen.executions[one.id], one.family
        current = family.wait if one.state == "SUSPENDED" else Wait()
        waiting = Waiting(signal=current.signal, other_signals=current.other_signals, returned=one.state == "RETURNED")
        waiting = waiting if one.state in SUSPENDED else None
        if real.waiting != waiting:
            yield f"execution {one.id} shows {real.waiting}, not {waiting}"
        if family.children and one.is_open:
            parents.append(one)
            _compare_counts(one, real.children, [child.state for child in family.children])
    for one in step.rng.sample(parents, min(len(parents), 1)):
        failed_only = step.rng.random() < 0.3
        expected = [
            (key, position, child.id, child.state)
            for key, made in one.family.spawns.items()
            for position, child in enumerate(made.children)
            if child in made.failed or not failed_only
        ]
        listed = world.client.children(one.id, failed_only=failed_only, page_size=2)
        _compare(f"the list of {one.id}", [(it.key, it.position, it.job_id, it.state) for it in listed], expected)
        for child in one.family.children:
            link = Parent(job_id=one.job.id, execution_id=one.id)
            _compare(f"the parent of {child}", world.seen.jobs[child.id].parent, link)
            if child.state == "SUCCEEDED":
                result = attempt(world.client.get_result, child.executions[-1].id)
                if result != b"result of %d" % child.executions[-1].id:
                    yield f"{child} has the result {result}"


def journals_are_shown(world: World, _step: Step) -> Iterator[str]:
    """Compares the journals that can still change or have just changed, and the attempts of running executions."""
    for one in world.model.executions():
        real, journal = world.seen.executions[one.id], one.family.journal
        if one.state == "RUNNING" and real.attempt != one.failures + 1:
            yield f"execution {one.id} is in attempt {real.attempt}, not {one.failures + 1}"
        if one.state == "SUSPENDED" and real.waiting and (real.state == "FAILED") != one.is_in_pause:
            yield f"execution {one.id} is {real.state} in the wait {one.family.wait}"
        if one.is_in_pause:
            world.reached.add("pause after a failed try")
        has_changed = real != world.before.executions.get(one.id)
        if (journal and one.is_open) or (has_changed and any(it.family.journal for it in one.job.executions)):
            page = world.call("children", "GetJournal", child_pb2.GetJournalRequest(execution_id=one.id))
            expected = [_expected_entry(*item) for item in journal.items()]
            _compare(f"the journal of {one.id}", [*map(_real_entry, page.entries)], expected, JOURNAL_RULE)


def _real_entry(entry: child_pb2.JournalEntry) -> tuple[object, ...]:
    entry_type = child_pb2.JournalEntryType.Name(entry.type).removeprefix("JOURNAL_ENTRY_TYPE_")
    name = (entry.through_spawn, entry.fail_fast, (*entry.signals,)) if entry_type == "WAIT" else entry.name
    outcome = child_pb2.JournalOutcome.Name(entry.outcome).removeprefix("JOURNAL_OUTCOME_")
    return entry_type, name, entry.repeat, outcome, entry.handled, entry.value, entry.signal, [*entry.failed_spawns]


def _expected_entry(identity: Identity, entry: Entry) -> tuple[object, ...]:
    failed = [spawn.number for spawn in entry.failed_spawns]
    return *identity, entry.outcome, entry.is_handled, entry.value, entry.signal, failed


def _compare_counts(parent: Execution, counts: Any, states: list[str]) -> None:
    ends = Counter(map(ENDS.get, states))
    _compare(
        f"(total, unfinished, succeeded, failed) of {parent.id}",
        (counts.total, counts.unfinished, counts.succeeded, counts.failed),
        (len(states), ends[None], ends["succeeded"], ends["failed"] + ends["skipped"]),
    )


def _compare(what: str, real: object, expected: object, rule: int = RULE) -> None:
    if real != expected:
        raise RuleBroken(rule, f"{what} is {real}, not {expected}")
