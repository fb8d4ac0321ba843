# Generated from raftsched/v1/limit.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.LimitService': 'A limit bounds the rate and the concurrency of leases for a queue, tenant or handler. Limits are exact for the whole cluster, by the replicated clock, and count each attempt. An execution must be within every limit that applies to it. Executions that must wait hold up no others.',
    'raftsched.v1.LimitService.PutLimit': "Creates or replaces a limit, which counts from the next lease on. Repeating the call changes nothing: leases stay, and a rate's allowance is not refilled.",
    'raftsched.v1.LimitService.ListLimits': 'Lists limits by scope and name, each with its current number of leases.',
    'raftsched.v1.LimitService.DeleteLimit': 'Deletes a limit. Safe to repeat.',
    'raftsched.v1.Limit.name': 'The name of the queue, tenant or handler. Handlers and tenants are the same in all namespaces.',
    'raftsched.v1.Limit.concurrency': 'Executions leased or running at once, up to 1,000,000; 0: any number.',
    'raftsched.v1.Limit.rate_per_s': 'Executions leased a second, on average: 0.001–1,000,000, in steps of 0.001; 0: any number. In k seconds never more than burst + k × rate_per_s are leased.',
    'raftsched.v1.Limit.burst': 'Executions that may be leased at once after a quiet time, up to 1,000,000. 0 means the rate, but at least 1.',
    'raftsched.v1.Limit.weight': "The number of executions in a tenant's turn, 1–100; 1 when 0. Only for the scope TENANT.",
    'raftsched.v1.Limit.leased': 'Output only.',
    'raftsched.v1.PutLimitRequest.request_id': 'Works like PauseJobRequest.request_id, among the requests about one limit. A copy is answered with the current limit, or with an empty limit if it has been deleted.',
    'raftsched.v1.DeleteLimitRequest.request_id': 'See PutLimitRequest.request_id.',
}
