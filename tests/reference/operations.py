"""The random operations of users, workers and time that make up a trial.

Each operation chooses an interface (SDK, command line or bulk action), calls the real node, and updates the model. An
operation that finds nothing to act on leaves the step's text empty.
"""

from collections.abc import Callable, Container, Iterator
from dataclasses import replace
from functools import partial
from itertools import groupby, zip_longest

from raftsched.client import BulkKind, JobSpec, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import LeasedMany
from raftsched.store import id_columns
from tests.reference import comparison, key_calls, long_flow_calls, outages, rules, searches, tree_calls
from tests.reference.deployments import Key, Resource
from tests.reference.jobs import ENDS, MINUTE_MS, Execution, Job, has_schedule, moment, ms
from tests.reference.model import HANDOVER_MS
from tests.reference.node import READY_ENOUGH
from tests.reference.specs import CALENDAR, LABELS, WORKFLOW_NAMES, Specs, calendar_of, describe
from tests.reference.world import RuleBroken, Step, World, attempt, expect

APPLICATION = "shop"
_EVENTS = {
    "pause": ("JOB_PAUSED",),
    "resume": ("JOB_RESUMED",),
    "cancel": ("JOB_CANCELLED",),
    "delete": ("JOB_CANCELLED", "JOB_DELETED"),
}

# --- registering ---


def create_job(world: World, step: Step) -> None:
    specs = Specs(step.rng, world.features)
    upstreams = [job for job in _jobs(world, step) if not (job.is_error_step or job.parent)]
    upstreams = step.rng.sample(upstreams, min(len(upstreams), step.rng.randint(0, 2)))
    if upstreams:
        spec = specs.downstream([job.id for job in upstreams], recurs=any(job.recurs for job in upstreams))
    else:
        spec = specs.root(recurs=specs.recurs())
    step.text, step.is_audited = f"create {describe(spec)}", True
    number = world.clients[step.namespace].create_spec(spec).id
    step.targets = [world.model.create(number, replace(spec, namespace=step.namespace), upstreams)]


def create_backlog(world: World, step: Step) -> None:
    if len(world.model.due()) < READY_ENOUGH:
        spec = replace(Specs(step.rng, world.features).root(recurs=False), namespace=step.namespace)
        count = step.rng.randint(3 * READY_ENOUGH, 7 * READY_ENOUGH)
        step.text, step.is_audited = f"create {count} times {describe(spec)} for {spec.handler}", True
        created = world.clients[step.namespace].create_many([spec] * count)
        step.targets = [world.model.create(number, spec, ()) for number in created]


def create_workflow(world: World, step: Step) -> None:
    specs = Specs(step.rng, world.features)
    nodes = specs.nodes(recurs=specs.recurs())
    step.text, step.is_audited = f"create {describe(WorkflowSpec('workflow', nodes))}", True
    created = world.clients[step.namespace].create_workflow(nodes)
    step.targets = world.model.create_workflow(created.id, step.namespace, nodes)


def deploy(world: World, step: Step) -> None:
    """Edits the application's file of resources, and applies the whole file or ensures one resource."""
    file, specs = world.files[step.namespace], Specs(step.rng, world.features)
    way = step.rng.choice(("ensure", "apply", "prune", "prune"))
    kinds = {job.spec.name: job.recurs for job in _jobs(world, step) if job.next_ms is not None or job.recurs}
    edited = [specs.edit(file, kinds) for _ in range(step.rng.randint(0 if file else 3, 4) if way != "ensure" else 1)]
    resources = [one for one in edited if one] if way == "ensure" else step.rng.sample([*file.values()], len(file))
    if way == "prune" and step.rng.random() < 0.15:
        resources = []
    if resources or way == "prune":
        _deploy(world, step, way, resources)


def adopt(world: World, step: Step) -> None:
    """Adopts an unnamed workflow under a free name. The call must be refused for a workflow of another namespace."""
    model = world.model
    named = {number for ids in model.ids_by_name.values() for number in ids}
    nameless = [
        number
        for number in model.workflows
        if number not in named and all(job.state in ("SCHEDULED", "BLOCKED") for job in model.steps(number))
        if not any(job.is_gone for job in model.steps(number))
    ]
    free = [name for name in WORKFLOW_NAMES if not model.named((step.namespace, name))]
    if nameless and free:
        number = step.rng.choice(nameless)
        spec = WorkflowSpec(free[0], model.workflows[number], adopt_id=number)
        if model.jobs[number].spec.namespace == step.namespace:
            world.files[step.namespace][spec.name] = replace(spec, adopt_id=0)
            _deploy(world, step, step.rng.choice(("ensure", "apply")), [spec])
        else:
            step.text = f"ensure {describe(spec)}"
            expect(attempt(world.clients[step.namespace].ensure_workflow, spec), False, 2)


def _deploy(world: World, step: Step, way: str, resources: list[Resource]) -> None:
    model, client, namespace = world.model, world.clients[step.namespace], step.namespace
    step.text = f"{way.replace('prune', 'apply --prune')} {' '.join(map(describe, resources))}"
    step.rule, prune = 3, way == "prune"
    if way == "ensure":
        response = attempt(
            client.ensure_job if isinstance(resources[0], JobSpec) else client.ensure_workflow, *resources
        )
    else:
        response = attempt(client.apply, resources, application=APPLICATION, prune=prune)
    if not expect(response, model.accepts(namespace, resources, prune=prune), 3):
        return
    results = {one.name: one for one in ([response] if way == "ensure" else response)}
    pruned_names = model.pruned_names(namespace, resources) if prune else []
    step.text += " -> " + ", ".join(f"{name} {one.outcome} {one.id}" for name, one in results.items())
    step.targets = [job for name in results for job in model.named((namespace, name))]
    freeing = model.freeing(namespace, resources)
    outcomes = _prune(world, [key for key in pruned_names if key in freeing], results)
    outcomes |= model.deploy(namespace, resources, results)
    outcomes |= _prune(world, [key for key in pruned_names if key not in freeing], results)
    for one in resources if way != "ensure" else ():
        outcomes[one.name] = model.own((namespace, one.name), outcomes[one.name])
    step.targets += [job for name in results for job in model.named((namespace, name))]
    step.is_audited = any(one.changed for one in results.values())
    rules.check_outcomes(outcomes, results)


def _prune(world: World, keys: list[Key], reported: Container[str]) -> dict[str, str]:
    model, outcomes = world.model, {}
    for key in keys:
        if key[1] in reported or not all(job.is_gone for job in model.named(key)):
            outcomes[key[1]] = "PRUNED"
            model.prune(key)
        # The cluster may have forgotten the owner with the name's last job.
        model.owned.discard(key)
    return outcomes


def change_calendar(world: World, step: Step) -> None:
    """Closes and opens some of the coming minutes. It may first try to delete the calendar."""
    client, first_ms = world.clients[step.namespace], (world.node.now_ms // MINUTE_MS + 3) * MINUTE_MS
    coming = {first_ms + minute * MINUTE_MS for minute in range(5) if step.rng.random() < 0.5}
    closed = {time_ms for time_ms in world.model.closed[step.namespace] if time_ms < first_ms} | coming
    step.text = f"calendar put, closing the minutes {[moment(time_ms).minute for time_ms in sorted(closed)]}"
    if step.rng.random() < 0.3:
        step.text = f"calendar delete; {step.text}"
        is_used = any(job.spec.calendars and job.next_ms for job in _jobs(world, step))
        expect(attempt(client.delete_calendar, CALENDAR), not is_used, 0)
    step.is_audited = closed != world.model.closed[step.namespace]
    step.rng.choice((client.put_calendar, client.ensure_calendar))(calendar_of(closed))
    world.model.put_calendar(step.namespace, closed)


# --- changing jobs ---


def change_jobs(world: World, step: Step) -> None:
    """Pauses, resumes, cancels or deletes: by id, by name, several ids, or a filter."""
    verb = step.rng.choice(("pause", "pause", "resume", "resume", "cancel", "cancel", "delete"))
    way, jobs = step.rng.choice(("one", "one", "several", "filter")), _jobs(world, step)
    jobs = [job for job in jobs if job.is_paused] or jobs if verb == "resume" else jobs
    if not jobs:
        return
    step.ends = verb in ("cancel", "delete")
    if way == "one":
        job = step.rng.choice(jobs)
        key = _id_or_name(world, step, job)
        step.text, step.targets, step.rule = f"job {verb} {key}", [job], rules.rule_for_missing(job)
        before = job.state
        response = attempt(getattr(world.clients[step.namespace], verb), key)
        if expect(response, _change_job(world, step, verb, job, key), step.rule):
            _change_earlier_steps(world, verb, job)
        step.is_audited = _has_changed(job, before)
        return
    if way == "several":
        keys = {job: _id_or_name(world, step, job) for job in step.rng.sample(jobs, min(len(jobs), 3))}
        _run(world, step, f"job {verb} {' '.join(map(str, keys.values()))}")
    else:
        matches = _by_filter(world, step, f"job {verb}", BulkKind(f"{verb.upper()}_JOBS"))
        keys = {job: job.id for job in reversed(_jobs(world, step)) if matches(job)}
        if verb == "cancel":
            # It takes only unfinished jobs, and leaves descendants to the cancel of their ancestor.
            above = {one for job in keys for one in job.unfinished}
            keys = {job: job.id for job in keys if not job.is_finished and above.isdisjoint(job.ancestors)}
        if verb == "delete":
            above = {one for job in keys for one in job.executions if one.is_open}
            keys = {job: job.id for job in keys if above.isdisjoint(job.ancestors)}
    step.targets = [*keys]
    before = [job.state for job in step.targets]
    step.rule = max(map(rules.rule_for_missing, step.targets), default=0)
    for job in _in_cluster_order(world, [*keys], verb, suppresses_workflows=way == "filter"):
        if _change_job(world, step, verb, job, keys[job]) and way == "several":
            _change_earlier_steps(world, verb, job)
    step.is_audited = any(_has_changed(job, state) for job, state in zip(keys, before, strict=True))


def _in_cluster_order(world: World, jobs: list[Job], verb: str, *, suppresses_workflows: bool) -> Iterator[Job]:
    """Yields the jobs of a command in the cluster's order, and lets downstreams react between two log entries.

    The manual leaves the order and the split into entries open, so both are taken from the change feed.
    """
    model, entries = world.model, {}
    for event in world.new_events():
        if event.type in _EVENTS[verb]:
            entries.setdefault(event.job_id, (event.index, len(entries)))
    comparison.follow_order(world, world.peek())
    jobs = sorted(jobs, key=lambda job: entries.get(job.id, (0, 0)))
    if verb == "cancel" and not suppresses_workflows:
        # The command line cancels children last.
        jobs.sort(key=lambda job: job.id if job.parent else 0)
    for job, following in zip(jobs, [*jobs[1:], None], strict=False):
        yield job
        if following and job.id in entries and entries[job.id][0] != entries.get(following.id, (0,))[0]:
            is_within = verb in ("cancel", "delete") and suppresses_workflows and 0 < job.workflow == following.workflow
            model.spared = model.steps(job.workflow) if is_within else []
            model.propagate_all()
    model.spared = []


def _change_earlier_steps(world: World, verb: str, job: Job) -> None:
    """Applies a step's pause or resume to its predecessors in replaced workflows. A bulk action does not do this."""
    for earlier in world.model.replaced_by(job.workflow) if verb in ("pause", "resume") else ():
        if earlier.step == job.step and not earlier.is_gone and earlier.state != "COMPLETED":
            getattr(world.model, verb)(earlier)


def _has_changed(job: Job, state_before: str) -> bool:
    """Whether the command has changed the job. A retired job may count as paused already."""
    return job.is_gone or (job.state != state_before and not (job.is_retired and job.is_paused))


def _change_job(world: World, step: Step, verb: str, job: Job, key: int | str) -> bool:
    """Applies the command to the model, and returns whether it must be accepted.

    A cancel or delete by name also cancels the name's predecessors.
    """
    earlier = world.model.predecessors((step.namespace, key)) if step.ends else []
    step.targets, step.rule = step.targets + earlier, 7 if earlier else step.rule
    if (step.ends and job.refuses_cancel) or any(one.refuses_cancel for one in earlier):
        return False
    return any([getattr(world.model, verb)(job), *map(world.model.cancel, reversed(earlier))])


def update_job(world: World, step: Step) -> None:
    if jobs := [job for job in _jobs(world, step) if not job.is_retired]:
        job, payload = step.rng.choice(jobs), Specs(step.rng, world.features).payload()
        key = _id_or_name(world, step, job)
        step.text, step.targets = f"job update {key} --payload {payload}", [job]
        response = attempt(world.clients[step.namespace].update, key, payload=payload)
        # An update that changes nothing is accepted, even for a cancelled job.
        expect(response, payload == job.spec.payload or world.model.update(job, replace(job.spec, payload=payload)), 0)


def trigger_job(world: World, step: Step) -> None:
    if jobs := [job for job in _jobs(world, step) if has_schedule(job.spec) and not job.is_retired]:
        job, payload = step.rng.choice(jobs), step.rng.choice((None, Specs(step.rng, world.features).payload()))
        key = _id_or_name(world, step, job)
        step.text, step.targets = f"job trigger {key}" + (f" --payload {payload}" if payload else ""), [job]
        response = attempt(world.clients[step.namespace].trigger, key, payload=payload)
        if expect(response, not job.is_cancelled, 0):
            world.model.trigger(job, ms(response.scheduled_for), payload)
            step.is_audited = not response.skipped


def backfill_job(world: World, step: Step) -> None:
    """Backfills some of the last minutes, or cancels a backfill."""
    if not (jobs := [job for job in _jobs(world, step) if has_schedule(job.spec)]):
        return
    model, client = world.model, world.clients[step.namespace]
    (job,) = step.targets = step.rng.choices(jobs, [1 if job.is_cancelled else 10 for job in jobs])
    if job.backfill and step.rng.random() < 0.25:
        step.text, step.is_audited = f"backfill cancel {job.backfill.id} of {job}", job.is_backfilling
        client.cancel_backfill(job.backfill.id)
        model.cancel_backfill(job)
        return
    key, minutes, interval_s = _id_or_name(world, step, job), step.rng.randint(1, 4), step.rng.choice((1, 40))
    step.text = f"backfill create {key} for the last {minutes} minutes --interval {interval_s}s"
    span_ms = model.now_ms - minutes * MINUTE_MS, model.now_ms
    ticks_ms = model.past_ticks(job, *span_ms)
    # At a lower priority, its runs would be exempt from the equal shares of rule 8.
    priority = world.seen.jobs[job.id].priority
    response = attempt(client.create_backfill, key, *map(moment, span_ms), interval=interval_s, priority=priority)
    is_busy = job.is_backfilling or model.is_backfilled_by_predecessor(job, span_ms)
    if expect(response, bool(ticks_ms) and not (job.is_cancelled or job.is_retired or is_busy), 0):
        model.create_backfill(job, response.id, ticks_ms, 1_000 * interval_s)
        job.backfill.span_ms = span_ms
        step.is_audited = True


def change_workflow(world: World, step: Step) -> None:
    model, verb = world.model, step.rng.choice(("pause", "pause", "resume", "resume", "trigger", "cancel", "delete"))
    if not (workflows := sorted({job.workflow for job in _jobs(world, step) if job.workflow})):
        return
    number = step.rng.choice(workflows)
    names = [key for key, ids in model.ids_by_name.items() if ids[-1:] == [number]]
    key = step.rng.choice([number, *(name for _, name in names if not model.jobs[number].is_retired)])
    step.text, step.targets, step.ends = f"workflow {verb} {key}", model.steps(number), verb in ("cancel", "delete")
    earlier = model.replaced_by(number) if key != number or verb in ("pause", "resume") else []
    step.rule = max(map(rules.rule_for_missing, step.targets + earlier))
    response = attempt(getattr(world.clients[step.namespace], f"{verb}_workflow"), key)
    if verb == "trigger":
        roots = model.roots_to_trigger(number)
        for job in roots if expect(response, bool(roots), step.rule) else ():
            if job.recurs:
                model.trigger(job, ms(response))
            else:
                job.next_ms = model.now_ms
        step.is_audited = bool(roots)
        return
    before = [job.state for job in step.targets]
    reached = [*sorted({job.workflow for job in earlier}), number]
    expect(response, True in [model.change_workflow(verb, one) for one in reached] or bool(earlier), step.rule)
    step.is_audited = verb == "delete" or before != [job.state for job in step.targets]
    step.targets += earlier


def change_with_bad_filter(world: World, step: Step) -> None:
    """Gives a filter with an empty or contradictory part, which must be refused."""
    command = step.rng.choice(("job pause", "job cancel", "job delete", "execution cancel", "dead-letter discard"))
    options = step.rng.choice(
        (
            f"--namespace {step.namespace} --label env=test --label env=prod",
            f"--namespace {step.namespace} --handler '' --label env=test",
            "--namespace '' --label env=test",
            "--namespace '' --all",
        )
    )
    step.text, step.rule = f"{command} {options} --yes --wait", 2
    code, output = world.wire.run(step.text)
    if code != 2:
        raise RuleBroken(2, f"the filter must be refused, but the command exits with {code}: {output.strip()}")


# --- changing executions ---


def change_executions(world: World, step: Step) -> None:
    """Replays, discards or cancels: by id, several ids, or a filter."""
    verb = step.rng.choice(("replay", "replay", "replay", "discard", "cancel_execution", "cancel_execution"))
    step.ends = verb == "cancel_execution"
    if step.ends and "few roots" in world.features and step.rng.random() < 0.7:
        return
    found = [
        one
        for one in world.model.executions()
        if one.job.spec.namespace == step.namespace
        and (one in one.job.unfinished if step.ends else one.state == "DEAD_LETTER" and not one.is_resolved)
    ]
    if not found:
        return
    settings = {"keep_progress": step.rng.random() < 0.5} if verb == "replay" else {}
    if settings and "trees" in world.features and step.rng.random() < 0.2:
        settings = {"keep_progress": False, "afresh": True}
    change, client = partial(getattr(world.model, verb), **settings), world.clients[step.namespace]
    if verb == "replay" and "afresh" not in settings and any(one.has_new_payload for one in found):
        settings["keep_journal"] = step.rng.random() < 0.6
    if verb == "replay" and (flows := [one for one in found if one.family.journal]) and step.rng.random() < 0.5:
        tree_calls.replay_from_entry(world, step, step.rng.choice(flows))
        return
    if step.rng.random() < 0.3:
        command, kind = {
            "replay": ("dead-letter replay", BulkKind.REPLAY_DEAD_LETTERS),
            "discard": ("dead-letter discard", BulkKind.DISCARD_DEAD_LETTERS),
            "cancel_execution": ("execution cancel", BulkKind.CANCEL_EXECUTIONS),
        }[verb]
        matches = _by_filter(world, step, command, kind, **settings)
        chosen = [one for one in found if matches(one)]
        chosen = [one for one in chosen if not step.ends or {*chosen}.isdisjoint(one.job.ancestors)]
        chosen.sort(key=lambda one: one.id, reverse=verb != "replay")
        had_due = bool(world.model.due())
        # The action has not counted a missed tick that waits its turn, so it leaves that alone.
        in_turn = [job for job in world.model.present() if job.next_ms is not None and world.model.waits_its_turn(job)]
        comparison.follow_order(world, world.peek())
        for one in chosen:
            model = world.model
            if verb != "replay" or not (
                model.is_outdated(one) or model.is_superseded(one) or one.needs_choice(**settings)
            ):
                change(one)
            if "small steps" in world.features:
                # Each item is a separate bulk step, and downstreams react between two steps.
                world.model.propagate_all()
        freed = {one.job for one in chosen}
        queues = [job for job in world.model.present() if not freed.isdisjoint((job, *job.predecessors))]
        moved_up = [one for job in queues for one in job.unfinished if not one.id]
        for job in [job for job in reversed(world.model.due()) if step.ends and matches(job) and job not in in_turn]:
            chosen += world.model.cancel_due(job)
            step.rule = 8
        # A cancel that takes unfired jobs may also take a tick that has just left an overlap queue.
        for one in moved_up if step.ends and had_due else ():
            if any(
                ms(real.scheduled_for) == one.time_ms and real.state == "CANCELLED"
                for real in client.executions(one.job.id)
            ):
                change(one)
    else:
        chosen = step.rng.sample(found, 1 if step.ends else min(len(found), step.rng.randint(1, 2)))
        ids = [one.id for one in chosen]
        step.text = f"{verb.replace('_', ' ')} {ids} of {[one.job for one in chosen]}{_flags(settings)}"
        is_possible = verb != "replay" or not any(one.refuses_replay or one.needs_choice(**settings) for one in chosen)
        is_possible &= verb != "replay" or world.model.has_places_for(chosen)
        step.is_audited = is_possible and not chosen[0].is_cancel_requested
        if expect(attempt(getattr(client, verb), ids[0] if step.ends else ids, **settings), is_possible, 0):
            is_one_job = len({one.job for one in chosen}) == 1 and chosen[0].job.limits_overlap
            for one in sorted(chosen, key=lambda one: (one.time_ms, one.id)) if is_one_job else chosen:
                change(one)
    step.targets, step.ends = [one.job for one in chosen], False


# --- workers and time ---


def work(world: World, step: Step) -> None:
    """Leases executions, and usually reports their outcome at once."""
    taken = _lease(world, step, step.rng.choice((1, 2, 4, 8)))
    if taken and step.rng.random() < 0.75:
        _report(world, step, taken)


def _lease(world: World, step: Step, limit: int) -> list[Execution]:
    """Allocates up to `limit` executions to the workers, and starts them."""
    many = command_pb2.LeaseMany(queues=["default"])
    # Random failures can eject a worker. Like the lease planner, this then asks for the others.
    sessions = [one for one in world.sessions if one not in world.node.machine.ejections] or world.sessions
    for at, session in enumerate(sessions):
        many.shares.add(session=session, limit=len(range(at, limit, len(sessions))))
    leases = world.node.apply_as(LeasedMany, command_pb2.Command(lease_many=many)).leases.values()
    by_id = {one.id: one for one in world.model.executions()}
    turns = zip_longest(*(leased.executions for leased in leases))
    taken = [by_id[number] for turn in turns for number in turn if number]
    if taken:
        step.text = f"lease {[one.id for one in taken]} of jobs {[one.job.id for one in taken]}"
        key_calls.check_leased(world, taken)
        outages.check_probes(world, taken)
        command = command_pb2.Command()
        for leased in leases:
            ids = id_columns.pack_ids(leased.executions)
            command.started.blocks.add(token=leased.token, executions=ids, started_ms=world.node.now_ms)
            world.tokens |= dict.fromkeys(leased.executions, leased.token)
            rules.check_input(world, leased, [by_id[number] for number in leased.executions])
        world.node.apply(command)
        if world.features.isdisjoint(("limits", "fifo")):
            rules.check_shares(world, taken)
        rules.check_fifo(world, taken)
        for one in taken:
            world.model.lease(one)
    if "limits" in world.features:
        rules.check_limits(world, taken, limit)
    return taken


def work_as_parent(world: World, step: Step) -> None:
    """Lets a handler make some calls. Other steps may come before its report."""
    rng = step.rng
    running = [one for one in world.model.executions() if one.state == "RUNNING" and not one.must_suspend]
    if not (found := running if running and rng.random() < 0.5 else _lease(world, step, 1)):
        return
    parent = rng.choice(found)
    step.text = step.text or f"continue {parent.id} of {parent.job}"
    step.namespace = parent.job.spec.namespace
    for call, chance in (
        (tree_calls.make_step, 0.3),
        (tree_calls.spawn, 0.75),
        (tree_calls.cancel_children, 0.08),
        (tree_calls.wait, 0.7),
        (tree_calls.make_step, 0.5),
        (tree_calls.amend, 0.15),
    ):
        if rng.random() < chance and not parent.must_suspend:
            call(world, step, parent)
    if rng.random() < 0.7:
        _report(world, step, [parent])


def work_as_long_flow(world: World, step: Step) -> None:
    """Like `work_as_parent`, with the calls of long flows. Some of these flows are cancelled at once."""
    rng = step.rng
    running = [one for one in world.model.executions() if one.state == "RUNNING" and not one.must_suspend]
    if not (found := running if running and rng.random() < 0.5 else _lease(world, step, 1)):
        return
    flow = rng.choice(found)
    step.text, step.namespace = step.text or f"continue {flow.id} of {flow.job}", flow.job.spec.namespace
    for call, chance in (
        (long_flow_calls.set_cleanups, 0.6),
        (long_flow_calls.skip_a_claim, 0.3),
        (long_flow_calls.set_cleanups, 0.2),
        (long_flow_calls.continue_as_new, 0.5),
        (tree_calls.spawn, 0.3),
    ):
        if rng.random() < chance and not flow.must_suspend:
            call(world, step, flow)
    if rng.random() < 0.7:
        _report(world, step, [flow])
    world.reached |= {"later round"} if flow.family.round else set()


def work_as_loop(world: World, step: Step) -> None:
    """Lets a flow take one of its signals, and usually continue as new. Signals come before and after its wait."""
    if not (found := _lease(world, step, 1)):
        return
    flow = found[0]
    step.namespace = flow.job.spec.namespace
    for call, chance in (
        (tree_calls.send_events, 0.5),
        (tree_calls.wait_for_event, 1),
        (tree_calls.send_events, 0.4),
        (long_flow_calls.continue_as_new, 0.7),
    ):
        if step.rng.random() < chance and not flow.must_suspend:
            call(world, step, flow)
    _report(world, step, [flow])
    world.reached |= {"later round"} if flow.family.round else set()


def cancel_flow(world: World, step: Step) -> None:
    """Cancels a flow with cleanups, or one of its ancestors."""
    if flows := [one for one in world.model.executions() if one.family.cleanups and one.state not in ENDS]:
        flow = step.rng.choice(flows)
        flow = step.rng.choice([flow, *(one for one in flow.job.ancestors if one.state not in ENDS)])
        step.text, step.namespace = f"cancel {flow.id} of {flow.job}", flow.job.spec.namespace
        step.is_audited = expect(attempt(world.clients[step.namespace].cancel_execution, flow.id), True, 21)
        world.model.cancel_execution(flow)


def finish(world: World, step: Step) -> None:
    if running := [*world.model.stopping] or [one for one in world.model.executions() if one.state == "RUNNING"]:
        _report(world, step, [step.rng.choice(running)])


def recover(world: World, step: Step) -> None:
    """Lets a running execution succeed, or else those of a new lease. Without any, waits for the next probe."""
    world.is_service_down = False
    running = [*world.model.stopping] or [one for one in world.model.executions() if one.state == "RUNNING"]
    if executions := running[:1] or _lease(world, step, 8):
        _report(world, step, executions, "success")
    else:
        step.text = "wait 15 s"
        world.move_clock(world.node.now_ms + 15_000)


def _report(world: World, step: Step, executions: list[Execution], outcome: str = "") -> None:
    failures = ("failure", "permanent failure") if "failures" in world.features else ()
    releases = ("release",) if "releases" in world.features else ()
    usual, now_ms = "failure" if world.is_service_down else "success", world.node.now_ms
    outcome = outcome or step.rng.choice((usual, usual, usual, *failures, *releases))
    # A failure stands in for an attempt that ends before it can report its wait. If a breaker spared it, it would show
    # as suspended during its backoff, which the model lacks.
    if executions[0].must_suspend and (outcome != "failure" or "circuit_breaker" in world.circuit_options.values()):
        outcome = "wait"
    executions = sorted(executions, key=lambda one: one.id)
    ids = [one.id for one in executions]
    # The cluster ignores `cancels` for a parent.
    if outcome == "permanent failure" and ids[0] % 3 == 0 and not any(one.family.is_used for one in executions):
        outcome = "handover"
    step.text += f": {outcome}" if step.text else f"{outcome} of {ids[0]} of {executions[0].job}"
    if step.rng.random() < 0.6:
        _report_progress(world, step, executions)
    snooze_class = "raftsched.Waiting" if outcome == "wait" else "raftsched.Shutdown"
    if outcome == "release" and any(one.family.journal for one in executions) and step.rng.random() < 0.5:
        step.text, snooze_class = f"{step.text}, as the handler's own snooze", "raftsched.Snooze"
        for one in [one for one in executions if not one.spec.at_most_once]:
            world.model.snooze(one)
    command = command_pb2.Command()
    for token, adjacent in groupby(ids if outcome == "success" else (), world.tokens.get):
        own = list(adjacent)
        times = id_columns.pack_ids([now_ms] * len(own))
        block = command.ack.blocks.add(
            token=token, executions=id_columns.pack_ids(own), started_ms=times, ended_ms=times
        )
        block.results.extend(b"result of %d" % number for number in own)
        block.result_encodings = bytes(number % 3 for number in own)
    for number in ids if outcome != "success" else ():
        token = world.tokens[number]
        failure = command.fail.failures.add(token=token, execution=number, started_ms=now_ms, ended_ms=now_ms)
        if outcome in ("release", "wait"):
            failure.snooze, failure.retry_after_ms = True, 1
            failure.error_classes.append(snooze_class)
        else:
            failure.error, failure.permanent = "no such host", outcome in ("permanent failure", "handover")
            if outcome == "handover":
                failure.cancels, failure.retry_after_ms = True, HANDOVER_MS
    was_open = {
        one: outages.has_open_breaker(world, one)
        for one in executions
        if one.state == "RUNNING" and not one.spec.at_most_once
    }
    world.node.apply(command)
    if outcome == "failure":
        outages.follow_failures(world, was_open)
    world.model.report(executions, outcome)


def _report_progress(world: World, step: Step, executions: list[Execution]) -> None:
    step.text += ", with progress"
    command = command_pb2.Command()
    for one in executions:
        one.progress = b"[%d, %d]" % (one.id, one.attempts)
        command.keep_notes.notes.add(token=world.tokens[one.id], execution_id=one.id).progress.value = one.progress
    world.node.apply(command)


def wait(world: World, step: Step) -> None:
    """Moves the clock within the minute, to the next tick, or past several ticks as in an outage."""
    now_ms = world.node.now_ms
    tick_ms = (now_ms // MINUTE_MS + 1) * MINUTE_MS
    later_ms = step.rng.choice((now_ms + 35_000, tick_ms, tick_ms, tick_ms + 2_000, tick_ms + 2 * MINUTE_MS + 2_000))
    step.text = f"wait {(later_ms - now_ms) / 1000:.0f} s, for {later_ms // MINUTE_MS - now_ms // MINUTE_MS} ticks"
    world.move_clock(later_ms)


def remove_history(world: World, step: Step) -> None:
    step.text, step.removes_history = "retention", True
    world.move_clock(world.node.now_ms + 1_100)
    world.node.reclaim()


# --- interfaces ---


def _jobs(world: World, step: Step) -> list[Job]:
    return [job for job in world.model.present() if job.spec.namespace == step.namespace]


def _id_or_name(world: World, step: Step, job: Job) -> int | str:
    holds_name = job.spec.name and not job.is_retired and world.model.named((step.namespace, job.spec.name)) == [job]
    return job.spec.name if holds_name and step.rng.random() < 0.5 else job.id


def _flags(settings: dict[str, bool]) -> str:
    names = ["continue" if name == "keep_journal" else name for name, is_set in settings.items() if is_set]
    return "".join(f" --{name.replace('_', '-')}" for name in names)


def _by_filter(
    world: World, step: Step, command: str, kind: BulkKind, **settings: bool
) -> Callable[[Job | Execution], bool]:
    """Runs a bulk action through the command line or the client. Returns its filter."""
    # The cluster refuses a handler that no job has had.
    handlers = sorted({job.spec.handler for job in world.model.present()})
    handler, label = step.rng.choice((None, *handlers)), step.rng.choice((None, None, *LABELS))
    options = [f"--handler {handler}"] * bool(handler) + [f"--label env={label}"] * bool(label)
    # `job cancel --key` is no bulk action.
    wanted = searches.drawn(world, step, may_use_key=command != "job cancel") if "searches" in world.features else None
    # The action may delete what the filter needs.
    spared = wanted.spared() if wanted else set()
    spares_cleanups = not handler and kind.startswith(("CANCEL", "DELETE"))
    cleaning = {job for job in world.model.present() if spares_cleanups and job.is_of_unfinished_cleanup}
    options += [wanted.options] if wanted else []
    line = f"{command} {' '.join(options) or '--all'}{_flags(settings)} --yes --wait"
    if step.rng.random() < 0.5:
        _run(world, step, line)
    else:
        step.text = f"as a client: {line}"
        where = ({"handler": handler} if handler else {}) | ({"labels": {"env": label}} if label else {})
        where |= {wanted.field: wanted.value} if wanted else {}
        world.clients[step.namespace].create_bulk_action(kind, all=not where, **where, **settings)

    def matches(item: Job | Execution) -> bool:
        job = item if isinstance(item, Job) else item.job
        return (
            job.spec.namespace == step.namespace
            and handler in (None, item.spec.handler)
            and label in (None, job.spec.labels["env"])
            and item not in spared
            and job not in cleaning
        )

    return matches


def _run(world: World, step: Step, line: str) -> None:
    """Runs a command line. It may refuse some items; the later comparison with the model shows whether that
    was right.
    """
    step.text = line
    code, output = world.wire.run(f"{line} --namespace {step.namespace}")
    if code == 2:
        raise RuleBroken(0, f"the command line is not understood: {output.strip()}")


Operation = Callable[[World, Step], None]
# The weight of each operation, and the feature that a seed needs for it.
OPERATIONS: dict[Operation, tuple[int, str | None]] = {
    create_job: (4, "jobs"),
    create_backlog: (2, "backlogs"),
    create_workflow: (3, "workflows"),
    deploy: (10, "deployments"),
    adopt: (4, "deployments"),
    change_jobs: (8, "job commands"),
    update_job: (3, "job commands"),
    trigger_job: (2, "schedules"),
    backfill_job: (6, "backfills"),
    change_calendar: (3, "calendars"),
    change_workflow: (6, "workflow commands"),
    change_with_bad_filter: (1, "job commands"),
    change_executions: (10, None),
    work: (25, None),
    work_as_parent: (25, "trees"),
    work_as_long_flow: (30, "long flows"),
    cancel_flow: (8, "long flows"),
    work_as_loop: (80, "loops"),
    tree_calls.send_signal: (5, "trees"),
    tree_calls.misuse_tree: (2, "trees"),
    key_calls.send: (25, "job keys"),
    key_calls.repeat_request: (4, "job keys"),
    key_calls.cancel_by_key: (2, "job keys"),
    key_calls.misuse_key: (1, "job keys"),
    searches.search: (10, "searches"),
    outages.switch_service: (8, "outages"),
    outages.switch_breaker: (5, "breakers"),
    outages.switch_streaks: (2, "circuit commands"),
    outages.close_circuits: (6, "circuit commands"),
    finish: (8, None),
    wait: (8, None),
    remove_history: (4, "retention"),
}
# The weights that differ with the feature "few roots", while anything is unfinished. New roots would otherwise take
# most leases, and few trees and job keys would reach their end.
WITH_FEW_ROOTS: dict[Operation, float] = {
    **dict.fromkeys((create_job, create_backlog, create_workflow, deploy, trigger_job, backfill_job), 0.3),
    change_jobs: 4,
    change_workflow: 1,
    wait: 3,
}
