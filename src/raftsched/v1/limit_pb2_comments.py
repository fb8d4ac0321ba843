# Generated from raftsched/v1/limit.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.LimitService': 'A limit bounds the rate and the concurrency of leases for a queue, tenant or handler. Limits are exact for the whole cluster, by the replicated clock, and count each attempt. An execution must be within every limit that applies to it. Throttled executions do not block other executions.',
    'raftsched.v1.LimitService.PutLimit': "Creates or replaces a limit, which applies from the next lease on. Repeating the call changes nothing: existing leases stay, and a rate limit's token bucket is not refilled.",
    'raftsched.v1.LimitService.ListLimits': 'Lists limits by scope and name, each with its current number of leases.',
    'raftsched.v1.LimitService.DeleteLimit': 'Deletes a limit. Safe to repeat.',
    'raftsched.v1.LimitScope': 'What a limit applies to.',
    'raftsched.v1.Limit.name': 'The name of the queue, tenant or handler. A limit on a handler or tenant applies across all namespaces. From cluster level 4 on, the tenant "*" is the default: each named tenant without a limit of its own gets this concurrency, rate, burst and weight for itself.',
    'raftsched.v1.Limit.concurrency': 'The maximum number of executions that are leased or running at once, up to 1,000,000; unlimited when 0.',
    'raftsched.v1.Limit.rate_per_s': 'The average number of executions leased per second: 0.001–1,000,000, in steps of 0.001; unlimited when 0. In any k seconds, at most burst + k × rate_per_s are leased.',
    'raftsched.v1.Limit.burst': 'The number of executions that may be leased at once after an idle period, up to 1,000,000. 0 means rate_per_s, but at least 1.',
    'raftsched.v1.Limit.weight': "The tenant's round-robin weight: the number of its executions that are leased before the next tenant is served. 1–100; 1 when 0. Only for the scope TENANT.",
    'raftsched.v1.Limit.leased': 'Output only. The number of current leases that count against the limit; 0 for the default limit.',
    'raftsched.v1.Limit.warning': 'Set if the limit may not do what it seems to, and says what to do. Ignored in requests. Since 0.4.0.',
    'raftsched.v1.Limit.is_default': 'Whether this is the default limit: the tenant "*", put at level 4 or later. Ignored in requests. Since 0.4.0.',
    'raftsched.v1.PutLimitRequest.request_id': 'Works like PauseJobRequest.request_id, scoped to the limit. A repeated request returns the current limit, or an empty limit if it has been deleted.',
    'raftsched.v1.DeleteLimitRequest.request_id': 'See PutLimitRequest.request_id.',
}
