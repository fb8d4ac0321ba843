"""Explains a job that depends on others, by the upstreams that its rule still lacks."""

from raftsched.api.explain.replays import may_succeed
from raftsched.api.explain.scene import MOST_BLOCKING, Scene, say
from raftsched.model.dag import Rule
from raftsched.model.phrases import listed
from raftsched.state.queries.jobs import JobRecord
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.graph_rows import Ended, Instance, InstanceState, Outcome
from raftsched.v1.explain_pb2 import Explanation


def open_instance_ms(scene: Scene, job: JobRecord, before_ms: int = keys.MAX_MS) -> int:
    """The time of the job's newest instance before that time, if it still waits for upstreams; otherwise 0."""
    view, job_key = scene.view, keys.pack_id(job.id)
    cursor = view.cursor(view.tables.waits)
    if not (cursor.prev() if cursor.set_range(job_key + keys.pack_id(before_ms)) else cursor.last()):
        return 0
    instance = cursor.key()[keys.WAIT_INSTANCE]
    value = view.get(view.tables.waits, job_key + instance) if instance else None
    return keys.unpack_id(instance) if value and Instance.unpack(value).state == InstanceState.OPEN else 0


def unfinished_upstreams(scene: Scene, job: JobRecord, instance_ms: int) -> Explanation:
    """`instance_ms` is 0 for a job that runs once, and for the next run of a recurring job."""
    outcomes = _outcomes(scene, job, instance_ms)
    waiting = [upstream for upstream, outcome in outcomes.items() if outcome.ended == Ended.NONE] or list(outcomes)
    run = f" the run of {scene.at(instance_ms)}" if instance_ms else ""
    return say(
        "UPSTREAM_UNFINISHED",
        f"{scene.job(job.id)} waits for {scene.jobs(waiting)} to finish{run}",
        f"it runs once its rule {_rule(job)} is met",
        scene.ask_about(waiting[0]),
        blocking_job_ids=waiting[:MOST_BLOCKING],
    )


def failed_upstreams(scene: Scene, job: JobRecord, instance_ms: int, subject: str) -> Explanation:
    """Explains an instance whose rule cannot be met. Its outcomes may have been dropped since."""
    outcomes = _outcomes(scene, job, instance_ms)
    failed = [upstream for upstream, outcome in outcomes.items() if outcome.ended == Ended.FAILED]
    skipped = [upstream for upstream, outcome in outcomes.items() if outcome.ended in (Ended.SKIPPED, Ended.LEFT_OUT)]
    causes = [f"{scene.jobs(jobs)} {verb}" for jobs, verb in ((failed, "failed"), (skipped, "did not run")) if jobs]
    blocking = (failed + skipped or list(outcomes))[:MOST_BLOCKING]
    executions = [outcomes[upstream].execution for upstream in failed if outcomes[upstream].execution]
    cause = next((upstream for upstream in failed if outcomes[upstream].execution), blocking[0])
    if not executions or (skipped and job.profile.dependency_rule == Rule.ALL_SUCCESS):
        remedy = "find out why the upstream did not run"
    elif scene.job_state(job.id) != rows.JOB_CANCELLED and all(may_succeed(scene, one) for one in executions):
        remedy = "a successful replay of the failure lets it run"
    else:
        remedy = "a replay cannot bring it back, so only a new run can make up for it"
    return say(
        "UPSTREAM_FAILED",
        f"{subject} because {listed(causes or ['an upstream did not succeed'])}, and its rule is {_rule(job)}",
        remedy,
        scene.ask_about(cause, outcomes[cause].execution if failed else 0),
        blocking_job_ids=blocking,
        blocking_execution_ids=executions[:MOST_BLOCKING],
    )


def _rule(job: JobRecord) -> str:
    return Rule(job.profile.dependency_rule).name.lower()


def _outcomes(scene: Scene, job: JobRecord, instance_ms: int) -> dict[int, Outcome]:
    assert job.wait is not None
    view, gone, outcomes = scene.view, id_columns.unpack_ids(job.wait.gone), {}
    for upstream in id_columns.unpack_ids(job.wait.upstreams):
        # An upstream that runs once counts in every instance.
        found = view.get_many(
            view.tables.waits, [id_columns.pack_ids((job.id, at, upstream)) for at in (instance_ms, 0)]
        )
        absent = Outcome(Ended.SKIPPED if upstream in gone else Ended.NONE, 0)
        outcomes[upstream] = Outcome.unpack(found[0][1]) if found else absent
    return outcomes
