/** Claims the start of an attempt that may start at most once (rule W52). */

import { backOff, FIRST_PAUSE_MS } from "../channels.js";
import type { Client } from "../client.js";
import { isRetryable, RaftschedError } from "../errors.js";
import type { Execution } from "../execution.js";
import { DedupService } from "../gen/raftsched/v1/dedup_pb.js";

/** A claim is repeated after this long, so that the timeouts of its attempts stay short during an outage. */
const CLAIM_TIMEOUT_MS = 10_000;

/** Repeats the claim until the cluster grants it. Rejects with a refusal, or with the reason of a stop. */
export async function claimStart(client: Client, { id, token, job, signal }: Execution): Promise<void> {
  const request = { namespace: job.namespace, executionId: id, token, startsAttempt: true };
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = await backOff(pauseMs, signal)) {
    try {
      const { claimed } = await client.call(DedupService.method.claim, request, {
        signal,
        timeoutMs: CLAIM_TIMEOUT_MS,
      });
      if (claimed) return;
      throw new Error("the cluster has not granted the start claim");
    } catch (error) {
      if (!(error instanceof RaftschedError && isRetryable(error))) throw error;
    }
  }
}
