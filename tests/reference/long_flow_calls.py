"""The random calls of handlers that name cleanups, continue as new and skip claims. `operations.py` draws them."""

from dataclasses import replace
from datetime import timedelta
from hashlib import sha256

from raftsched.client.messages.convert import job_message
from raftsched.v1 import child_pb2, dedup_pb2
from tests.reference.jobs import Execution
from tests.reference.specs import Specs, describe
from tests.reference.tree_calls import JOURNAL_RULE, check_key
from tests.reference.world import RuleBroken, Step, World, attempt, expect

RULE = 21


def set_cleanups(world: World, step: Step, flow: Execution) -> None:
    """Names or withdraws a few cleanups. An earlier run may have made the same calls."""
    rng, family = step.rng, flow.family
    for _ in range(rng.randint(1, 2) if flow.strict is not None else 0):
        name, spec = rng.choice(("refund", "refund", "unlock")), None
        repeat = family.namings[flow.run, name]
        request = child_pb2.SetCleanupRequest(execution_id=flow.id, token=world.tokens[flow.id], name=name)
        request.repeat = repeat
        if rng.random() < 0.8:
            spec = replace(Specs(rng, world.features).child(), delay=timedelta(0))
            request.cleanup.CopyFrom(job_message(spec, ""))
        step.text += f", cleanup {name} #{repeat} = {spec and describe(spec)}"
        for _ in range(rng.randint(1, 2)):
            expect(attempt(world.call, "children", "SetCleanup", request), True, RULE)
        family.namings[flow.run, name] += 1
        family.has_named = True
        world.model.set_cleanup(flow, name, repeat, spec)


def continue_as_new(world: World, step: Step, flow: Execution) -> None:
    if not flow.strict or world.model.leaves_work(flow):
        return
    payload = Specs(step.rng, world.features).payload()
    step.text += f", continue as new with {payload}"
    request = child_pb2.ContinueAsNewRequest(execution_id=flow.id, token=world.tokens[flow.id])
    request.payload = payload.encode()
    is_allowed = world.model.continue_as_new(flow, payload)
    for _ in range(step.rng.randint(1, 2)):
        expect(attempt(world.call, "children", "ContinueAsNew", request), is_allowed, RULE)


def skip_a_claim(world: World, step: Step, flow: Execution) -> None:
    """Makes two new steps. The second has no claim if the completion of the first stands for it."""
    if flow.strict is None or flow.is_cancel_requested:
        return
    run_key, seed = f"{flow.job.id}@{flow.time_ms}", ""
    for is_first in (True, False):
        name = f"fetch {world.node.machine.applied_index}"
        step.text += f", step {name}{' without a claim' * bool(seed)}"
        call = child_pb2.StepCall(execution_id=flow.id, uses_own_key=True)
        fields = {"namespace": flow.job.spec.namespace, "key": f"{run_key}/step/{name}", "token": world.tokens[flow.id]}
        if seed:
            key = f"{run_key}-{sha256((seed + name).encode()).hexdigest()[:16]}"
        else:
            claim = dedup_pb2.ClaimRequest(**fields, execution_id=flow.id, keep_while_unfinished=True, step=call)
            key = world.call("dedup", "Claim", claim).step_key
        entry = world.model.begin_step(flow, name, 0)
        flow.family.step_keys[name] = True, 0
        check_key(flow, name, 0, key, is_own=True)
        call.claims_next, call.is_unclaimed = is_first, bool(seed)
        world.reached |= {"unclaimed step"} if seed else set()
        completion = dedup_pb2.CompleteRequest(**fields, step=call, result=b"1")
        seed = world.call("dedup", "Complete", completion).step_key_seed
        world.model.end_step(flow, entry, "DONE", completion.result, is_retried=False, is_own=True)
        is_plain = not flow.is_replay and "breakers" not in world.features
        if is_first and is_plain and not seed:
            raise RuleBroken(JOURNAL_RULE, f"the completion of {name} does not stand for the next claim")
