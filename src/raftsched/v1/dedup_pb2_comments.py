# Generated from raftsched/v1/dedup.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.DedupService': 'Dedup: lets a handler that may run twice do something once. Keys are durable on a quorum before Claim answers.',
    'raftsched.v1.DedupService.Claim': "Claims a key. The first attempt to claim it owns it, and may claim it again. Other attempts learn the owner and the result. Fails with FAILED_PRECONDITION when the caller's lease is over, so an overtaken attempt claims nothing.",
    'raftsched.v1.DedupService.Complete': "Marks the owner's key as done. Later claims get the result. Safe to repeat. Fails with FAILED_PRECONDITION if another attempt has claimed the key since, or if the key has expired.",
    'raftsched.v1.DedupService.BulkChangeKeys': 'Completes and claims many keys. Each request is answered as by Complete or Claim, and fails alone. Safe to repeat.',
    'raftsched.v1.ClaimRequest.namespace': '"default" when empty.',
    'raftsched.v1.ClaimRequest.key': '1–200 characters. The SDK\'s default is the idempotency key "JOB_ID@SCHEDULED_FOR_MS", in decimal. Use the same form in other languages, so that their handlers claim the same keys.',
    'raftsched.v1.ClaimRequest.token': 'Fencing token of the execution that claims. A claim that was not completed is taken over once its lease is over.',
    'raftsched.v1.ClaimRequest.keep': 'How long the key is kept after its last change, 1 s to 1 year; 7 days when unset.',
    'raftsched.v1.ClaimResponse.completed': 'For a claim that failed: true if the key is done and `result` is set, false if another attempt still holds it.',
    'raftsched.v1.CompleteRequest.result': 'Up to 64 KiB.',
    'raftsched.v1.BulkChangeKeysRequest': '1–250 requests of both kinds, up to 1 MiB together.',
    'raftsched.v1.BulkChangeKeysResponse.outcomes': 'One for each completion, then one for each claim, in the order of the requests.',
    'raftsched.v1.KeyOutcome.error': 'The error that Complete or Claim would have returned.',
}
