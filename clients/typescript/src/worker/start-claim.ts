/** Claims the start of an attempt that may start at most once (rules W52 and W63). */

import { backOff, FIRST_PAUSE_MS } from "../channels.js";
import type { Client } from "../client.js";
import { isRetryable, RaftschedError } from "../errors.js";
import type { Execution } from "../execution.js";
import { OutcomeUnknown } from "../failures.js";
import { DedupService } from "../gen/raftsched/v1/dedup_pb.js";

/** A claim is repeated after this long, so that the timeouts of its attempts stay short during an outage. */
const CLAIM_TIMEOUT_MS = 10_000;
/** The cluster extends this time until the execution has ended. */
const KEEP_RECORD = { seconds: 10n };
const HAD_BEGUN =
  "this attempt had begun under an earlier lease, and its task has atMostOnce.\n" +
  "The work may be done, partly done or not done. Check that before a replay.";

/**
 * Repeats the claim until the cluster grants it. Rejects with a refusal, or with the reason of a stop.
 *
 * `needsRecord` means that only the task has `atMostOnce`. The cluster would then lease the attempt again, so the next
 * worker must find a record of its start.
 */
export async function claimStart(client: Client, execution: Execution, needsRecord: boolean): Promise<void> {
  const { id, token, job, attempt, signal } = execution;
  const record = { key: `${id}/attempt/${attempt}`, recordsStart: true, keep: KEEP_RECORD };
  const request = {
    namespace: job.namespace,
    executionId: id,
    token,
    ...(needsRecord ? record : { startsAttempt: true }),
  };
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = await backOff(pauseMs, signal)) {
    try {
      const { claimed, ownerToken } = await client.call(DedupService.method.claim, request, {
        signal,
        timeoutMs: CLAIM_TIMEOUT_MS,
      });
      if (needsRecord ? ownerToken === token : claimed) return;
      if (needsRecord) throw new OutcomeUnknown(HAD_BEGUN);
      throw new Error("the cluster has not granted the start claim");
    } catch (error) {
      if (!(error instanceof RaftschedError && isRetryable(error))) throw error;
    }
  }
}
