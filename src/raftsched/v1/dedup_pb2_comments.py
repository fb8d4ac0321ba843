# Generated from raftsched/v1/dedup.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.DedupService': 'Dedup keys let a handler that may run twice perform a side effect only once. A claim is durable on a quorum before Claim returns.',
    'raftsched.v1.DedupService.Claim': "Claims a key. The first attempt to claim it becomes its owner, and may repeat the claim. Other attempts get the owner's fencing token and, once the key is completed, its result. Fails with FAILED_PRECONDITION if the caller's lease has ended, so a stale attempt cannot claim a key.",
    'raftsched.v1.DedupService.Complete': 'Completes a key that the caller owns. Later claims get the result. Safe to repeat. Fails with FAILED_PRECONDITION if another attempt has claimed the key since, or if the key has expired.',
    'raftsched.v1.DedupService.BulkChangeKeys': 'Completes and claims many keys in one call. Each request gets the outcome that Complete or Claim would return, and fails independently of the others. Safe to repeat.',
    'raftsched.v1.ClaimRequest.namespace': '"default" when empty.',
    'raftsched.v1.ClaimRequest.key': '1–200 characters. The SDK\'s default is the idempotency key "JOB_ID@SCHEDULED_FOR_MS", in decimal. Use the same form in other languages, so that their handlers claim the same keys.',
    'raftsched.v1.ClaimRequest.token': "The fencing token of the claiming execution's lease. If that lease ends before the key is completed, another attempt may take over the claim.",
    'raftsched.v1.ClaimRequest.keep': 'How long the key is kept after its last change, 1 s to 1 year; 7 days when unset.',
    'raftsched.v1.ClaimRequest.keep_while_unfinished': 'Keeps the key beyond `keep` while the execution or its replay is unfinished, or is a dead letter that can be replayed. Needs cluster level 4. From level 5 on, such a key of the form "IDEMPOTENCY_KEY/step/NAME" is a step in the execution\'s journal.',
    'raftsched.v1.ClaimRequest.step': 'Only for a step, under a lease that has a journal. Since 0.5.0.',
    'raftsched.v1.ClaimResponse.completed': 'Only if `claimed` is false. True if the key is completed and `result` is set; false if another attempt still owns the key.',
    'raftsched.v1.CompleteRequest.result': 'Up to 64 KiB.',
    'raftsched.v1.CompleteRequest.step': 'Set exactly if the claim has set it. Since 0.5.0.',
    'raftsched.v1.BulkChangeKeysRequest': 'Contains 1–250 completions and claims in total, of up to 1 MiB together.',
    'raftsched.v1.BulkChangeKeysResponse.outcomes': 'One for each completion, then one for each claim, in the order of the requests.',
    'raftsched.v1.KeyOutcome.error': 'The error that Complete or Claim would have returned.',
}
