"""The route table: the HTTP verb and path of every RPC."""

import re
from urllib.parse import unquote

from raftsched.api.http.problems import Problem
from raftsched.api.http.route import Route

GET_JOB = Route("GET", "/api/jobs/{job_id=id}", "Job.GetJob")
LIST_EXECUTIONS = Route("GET", "/api/jobs/{job_id}/executions", "Execution.ListExecutions")
ALL_EXECUTIONS = Route("GET", "/api/executions", "Execution.ListExecutions", name="ListAllExecutions")
BACKUP = Route("GET", "/api/backup", "Cluster.Backup")
WAIT = Route("POST", "/api/results:wait", "Execution.WaitForResults")
OUTPUT = Route("GET", "/api/executions/{execution_id}/output", "Execution.GetOutput")
RECEIVE = Route("POST", "/api/broadcasts:receive", "Broadcast.ReceiveBroadcasts")
GET_KEYS = Route("POST", "/api/dedup-keys:get", "Dedup.GetKeys")
EVENTS = Route("GET", "/api/events", "Event.WatchEvents")

ROUTES = (
    Route("POST", "/api/jobs", "Job.CreateJob", creates="/api/jobs/{job_id}"),
    Route("POST", "/api/jobs:batch-create", "Job.BatchCreateJobs", creates=""),
    Route("POST", "/api/jobs:bulk-create", "Job.BulkCreateJobs"),
    Route("POST", "/api/jobs:cancel-by-key", "Job.CancelJobsByKey"),
    Route("GET", "/api/jobs", "Job.ListJobs"),
    GET_JOB,
    Route("PATCH", "/api/jobs/{job_id=job.id}", "Job.UpdateJob"),
    Route("DELETE", "/api/jobs/{job_id=id}", "Job.CancelJob"),
    Route("POST", "/api/jobs/{job_id=id}:pause", "Job.PauseJob"),
    Route("POST", "/api/jobs/{job_id=id}:resume", "Job.ResumeJob"),
    Route("POST", "/api/jobs/{job_id=id}:trigger", "Job.TriggerJob"),
    Route("POST", "/api/jobs/{job_id=id}:reschedule", "Job.RescheduleJob"),
    Route("POST", "/api/jobs/{job_id=id}:delete", "Job.DeleteJob"),
    Route("GET", "/api/schedules", "Job.ListSchedules"),
    Route("POST", "/api/schedules:change", "Job.ChangeSchedules"),
    Route("POST", "/api/schedules:refresh", "Job.RefreshSchedules"),
    Route("POST", "/api/schedules:check", "Job.CheckSchedules"),
    Route("POST", "/api/schedules:preview", "Job.PreviewSchedule"),
    Route("POST", "/api/schedules:compare", "Forecast.CompareSchedules"),
    Route("GET", "/api/clock-changes", "Forecast.ListClockChanges"),
    Route("GET", "/api/load", "Forecast.GetLoad"),
    Route("GET", "/api/jobs/{job_id}/explanation", "Explain.Explain", name="ExplainJob"),
    Route("GET", "/api/executions/{execution_id}/explanation", "Explain.Explain", name="ExplainExecution"),
    Route("GET", "/api/queues/{name=queue}/explanation", "Explain.Explain", name="ExplainQueue"),
    ALL_EXECUTIONS,
    LIST_EXECUTIONS,
    Route("GET", "/api/jobs/{job_id}/occurrences", "Execution.ListOccurrences"),
    Route("GET", "/api/jobs/{job_id}/skipped", "Execution.ListSkippedOccurrences"),
    Route("GET", "/api/executions/{execution_id=id}", "Execution.GetExecution"),
    Route("GET", "/api/executions/{execution_id}/result", "Execution.GetResult"),
    OUTPUT,
    WAIT,
    Route("POST", "/api/executions/{execution_id=id}:cancel", "Execution.CancelExecution"),
    Route("POST", "/api/executions/{execution_id=id}:retry", "Execution.RetryExecution"),
    Route("POST", "/api/jobs/{job_id}:retry", "Execution.RetryJob"),
    Route("POST", "/api/jobs/{job_id=id}:signal", "Child.SignalJob"),
    Route("POST", "/api/executions/{execution_id}:signal", "Child.SignalJob", name="SignalExecution"),
    Route("GET", "/api/executions/{execution_id}/children", "Child.ListChildren"),
    Route("POST", "/api/executions/{execution_id}/children:spawn", "Child.SpawnChildren"),
    Route("POST", "/api/executions/{execution_id}/children:cancel", "Child.CancelChildren"),
    Route("GET", "/api/executions/{execution_id}/journal", "Child.GetJournal"),
    Route("GET", "/api/executions/{execution_id}/replay-preview", "Child.PreviewReplay"),
    Route("POST", "/api/executions/{execution_id}/journal:amend", "Child.AmendJournal"),
    Route("POST", "/api/executions/{execution_id}:check-wait", "Child.CheckWait"),
    Route("POST", "/api/executions/{execution_id}:set-cleanup", "Child.SetCleanup"),
    Route("POST", "/api/executions/{execution_id}:continue-as-new", "Child.ContinueAsNew"),
    Route("GET", "/api/dead-letter", "Execution.ListDeadLetters"),
    Route("POST", "/api/dead-letter:replay", "Execution.ReplayDeadLetters"),
    Route("POST", "/api/dead-letter:discard", "Execution.DiscardDeadLetters"),
    Route("GET", "/api/failure-groups", "Execution.ListFailureGroups"),
    Route("POST", "/api/bulk-actions:preview", "Bulk.PreviewBulkAction"),
    Route("POST", "/api/bulk-actions", "Bulk.CreateBulkAction", creates="/api/bulk-actions/{id}"),
    Route("GET", "/api/bulk-actions", "Bulk.ListBulkActions"),
    Route("GET", "/api/bulk-actions/{id}", "Bulk.GetBulkAction"),
    Route("POST", "/api/bulk-actions/{id}:cancel", "Bulk.CancelBulkAction"),
    Route("GET", "/api/queues", "Queue.ListQueues"),
    Route("GET", "/api/queues/{name}", "Queue.GetQueue"),
    Route("GET", "/api/queues/{name}/history", "Queue.GetQueueHistory"),
    Route("GET", "/api/queues/{name}/outlook", "Queue.GetQueueOutlook"),
    Route("POST", "/api/queues/{name}:pause", "Queue.PauseQueue"),
    Route("POST", "/api/queues/{name}:resume", "Queue.ResumeQueue"),
    Route("GET", "/api/demand", "Queue.GetDemand"),
    Route("GET", "/api/workers", "Queue.ListWorkers"),
    Route("GET", "/api/hosts", "Queue.ListHosts"),
    Route("GET", "/api/handler-stats", "Queue.ListHandlerStats"),
    Route("GET", "/api/workflows", "Workflow.ListWorkflows"),
    Route("POST", "/api/workflows", "Workflow.CreateWorkflow", creates="/api/workflows/{workflow_id}"),
    Route("GET", "/api/workflows/{workflow_id=id}", "Workflow.GetWorkflow"),
    Route("GET", "/api/workflows/{workflow_id=id}/run", "Workflow.GetWorkflowRun"),
    Route("GET", "/api/workflows/{workflow_id=id}/runs", "Workflow.ListWorkflowRuns"),
    Route("DELETE", "/api/workflows/{workflow_id=id}", "Workflow.CancelWorkflow"),
    Route("POST", "/api/workflows/{workflow_id=id}:pause", "Workflow.PauseWorkflow"),
    Route("POST", "/api/workflows/{workflow_id=id}:resume", "Workflow.ResumeWorkflow"),
    Route("POST", "/api/workflows/{workflow_id=id}:trigger", "Workflow.TriggerWorkflow"),
    Route("POST", "/api/workflows/{workflow_id=id}:delete", "Workflow.DeleteWorkflow"),
    Route("GET", "/api/backfills:preview", "Backfill.PreviewBackfill"),
    Route("POST", "/api/backfills", "Backfill.CreateBackfill", creates="/api/backfills/{id}"),
    Route("GET", "/api/backfills", "Backfill.ListBackfills"),
    Route("GET", "/api/backfills/{id}", "Backfill.GetBackfill"),
    Route("POST", "/api/backfills/{id}:cancel", "Backfill.CancelBackfill"),
    Route("GET", "/api/calendars", "Calendar.ListCalendars"),
    Route("GET", "/api/calendars/{name}", "Calendar.GetCalendar"),
    Route("PUT", "/api/calendars/{name=calendar.name}", "Calendar.PutCalendar"),
    Route("DELETE", "/api/calendars/{name}", "Calendar.DeleteCalendar"),
    Route("GET", "/api/limits", "Limit.ListLimits"),
    Route("PUT", "/api/limits/{scope=limit.scope}/{name=limit.name}", "Limit.PutLimit"),
    Route("DELETE", "/api/limits/{scope}/{name}", "Limit.DeleteLimit"),
    Route("POST", "/api/circuits:close", "Limit.CloseCircuits"),
    Route("POST", "/api/jobs:ensure", "Apply.EnsureJob"),
    Route("POST", "/api/workflows:ensure", "Apply.EnsureWorkflow"),
    Route("POST", "/api/calendars:ensure", "Apply.EnsureCalendar"),
    Route("POST", "/api/limits:ensure", "Apply.EnsureLimit"),
    Route("POST", "/api/apply", "Apply.Apply"),
    Route("POST", "/api/schedules:sync", "Apply.SyncSchedules"),
    Route("POST", "/api/schedules:report", "Apply.ReportSchedules"),
    Route("GET", "/api/alerts", "Alert.ListAlerts"),
    Route("GET", "/api/alert-rules", "Alert.ListAlertRules"),
    Route("PUT", "/api/alert-rules/{name=rule.name}", "Alert.PutAlertRule"),
    Route("DELETE", "/api/alert-rules/{name}", "Alert.DeleteAlertRule"),
    Route("GET", "/api/alert-channels", "Alert.ListAlertChannels"),
    Route("PUT", "/api/alert-channels/{name=channel.name}", "Alert.PutAlertChannel"),
    Route("DELETE", "/api/alert-channels/{name}", "Alert.DeleteAlertChannel"),
    Route("POST", "/api/alert-channels/{name}:test", "Alert.TestAlertChannel"),
    Route("GET", "/api/alert-channels/{name=channel}/deliveries", "Alert.ListAlertDeliveries"),
    Route("GET", "/api/audit", "Audit.ListAuditRecords"),
    EVENTS,
    Route("POST", "/api/broadcasts:publish", "Broadcast.PublishBroadcasts"),
    RECEIVE,
    Route("POST", "/api/dedup-keys:claim", "Dedup.Claim"),
    Route("POST", "/api/dedup-keys:complete", "Dedup.Complete"),
    Route("POST", "/api/dedup-keys:bulk-change", "Dedup.BulkChangeKeys"),
    Route("POST", "/api/dedup-keys:write", "Dedup.WriteKeys"),
    GET_KEYS,
    Route("GET", "/api/set-members", "Dedup.ListSetMembers"),
    Route("GET", "/api/whoami", "Access.WhoAmI"),
    Route("GET", "/api/grants", "Access.ListGrants"),
    Route("POST", "/api/grants", "Access.CreateGrant", creates=""),
    Route("DELETE", "/api/grants/{name}", "Access.RevokeGrant"),
    Route("PUT", "/api/access-mode", "Access.SetAccessMode"),
    Route("GET", "/api/refusals", "Access.ListRefusals"),
    Route("GET", "/api/status", "Cluster.GetStatus"),
    Route("GET", "/api/health", "Cluster.GetHealth"),
    Route("POST", "/api/verification", "Cluster.StartVerification"),
    Route("GET", "/api/verification", "Cluster.GetVerification"),
    BACKUP,
    Route("PUT", "/api/nodes/{id}", "Cluster.AddNode"),
    Route("DELETE", "/api/nodes/{id}", "Cluster.RemoveNode"),
    Route("POST", "/api/leader:transfer", "Cluster.TransferLeadership"),
)

# The RPCs without a route, each with the reason.
EXCLUDED = dict.fromkeys(("Worker.Connect", "Job.SendJobs"), "HTTP/1.1 cannot carry a stream in both directions.")


def find_route(verb: str, raw_path: str) -> tuple[Route, dict[str, str]]:
    """Returns the route and the values of its variables.

    Raises Problem, with HTTP status 404 or 405, if none matches.
    """
    for route in ROUTES:
        takes_verb = route.verb == verb or (
            verb == "HEAD" and route.verb == "GET" and not route.method.server_streaming
        )
        if takes_verb and (match := route.pattern.fullmatch(raw_path)):
            return route, {name: unquote(text) for name, text in match.groupdict().items()}
    allowed = _plain_verbs(raw_path)
    raise method_not_allowed(allowed) if allowed else path_not_found()


def refuse_other_verb(route: Route, raw_path: str) -> None:
    """Raises 405 for a call such as GET /api/jobs/1:pause, which needs POST, or 404 if the suffix is unknown.

    Names may contain colons, so such a path first matches the route that gets a job named "1:pause". Call this function
    once the request has turned out not to fit that route.
    """
    if route.matches_without_colons(raw_path):
        return
    if allowed := _plain_verbs(raw_path):
        raise method_not_allowed(allowed)
    if re.search(r"/[0-9]+:[a-z-]+$", raw_path):
        raise path_not_found()


def _plain_verbs(raw_path: str) -> list[str]:
    return [route.verb for route in ROUTES if route.matches_without_colons(raw_path)]


def path_not_found() -> Problem:
    return Problem("PATH_NOT_FOUND", "There is nothing at this path. /api/openapi.json lists the calls.")


def method_not_allowed(allowed: list[str]) -> Problem:
    verbs = ", ".join(allowed)
    return Problem("METHOD_NOT_ALLOWED", f"This path takes only {verbs}.", headers={"Allow": verbs})
