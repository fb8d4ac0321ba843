"""A step's failed try shows in the health verdict like a failed attempt."""

from raftsched.client import App, RetryPolicy, Verdict, current_context
from raftsched.testing import LocalCluster


def test_a_failed_try_is_a_problem_until_the_flow_succeeds() -> None:
    app, errors = App(), [ConnectionError("refused")]

    def charge() -> None:
        if errors:
            raise errors.pop()

    @app.task(name="pay", retry=RetryPolicy(max_attempts=3, initial_backoff=60))
    def pay() -> None:
        current_context().step("charge", charge)

    with LocalCluster(app, raise_errors=False) as cluster:
        sent = pay.send()
        cluster.run_until_idle()
        health = cluster.client.health(linearizable=True)
        (problem,) = health.problems
        assert (health.verdict, problem.kind) == (Verdict.UNHEALTHY, "FAILING")
        assert problem.summary == f"Job {sent.job_id} (pay) has failed, and is being retried."
        assert "refused" in problem.error
        cluster.advance(120)
        assert cluster.client.health(linearizable=True).verdict == Verdict.HEALTHY
