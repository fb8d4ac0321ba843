# Generated from raftsched/v1/backfill.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.BackfillService': 'A backfill runs a recurring job for past scheduled times.',
    'raftsched.v1.BackfillService.PreviewBackfill': 'Counts the scheduled times in the range, and how many of them have run. Changes nothing.',
    'raftsched.v1.BackfillService.CreateBackfill': 'Runs the scheduled times that have not run, oldest first. A time runs once, however many backfills name it.',
    'raftsched.v1.BackfillService.GetBackfill': 'Returns a backfill with its progress.',
    'raftsched.v1.BackfillService.ListBackfills': 'Lists the backfills of one job, newest first.',
    'raftsched.v1.BackfillService.CancelBackfill': 'Stops the backfill from firing. Executions that have fired go on. Safe to repeat.',
    'raftsched.v1.Backfill.id': 'Output only.',
    'raftsched.v1.Backfill.start': 'The range includes start and excludes end. It must not reach into the future.',
    'raftsched.v1.Backfill.interval': 'Executions fire at least this far apart; 1 s when unset.',
    'raftsched.v1.Backfill.priority': "The priority of the backfill's executions, 0–9. The default is 0, whatever the job's priority.",
    'raftsched.v1.Backfill.state': 'Output only, from here on.',
    'raftsched.v1.Backfill.total': 'Three counts: all scheduled times in the range, the times that this backfill fired, and the times that it left out because they had run or wait to run. Once retention has removed executions, all times before the oldest kept execution count as run.',
    'raftsched.v1.BackfillState.BACKFILL_STATE_DONE': 'Everything has fired.',
    'raftsched.v1.CreateBackfillRequest.request_id': "Repeating the request with this id returns the same backfill, even if the job's schedule has changed since.",
    'raftsched.v1.CancelBackfillRequest.request_id': 'Works like PauseJobRequest.request_id, among the requests about one backfill.',
}
