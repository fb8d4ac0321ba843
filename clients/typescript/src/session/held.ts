/** The session thread's records of the leases that the worker holds. `Leases` creates them. */

import type { Note, ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import type { Batch, IdKey } from "./batch.js";
import type { LeaseStates, Outcome } from "./shared.js";
import type { Stream } from "./stream.js";

/** The outcome is set when the lease ends. If it has neither a result nor a failure, its result is in shared memory. */
export interface Lease extends Outcome {
  readonly serial: number;
  readonly key: IdKey;
  readonly batch: HeldBatch;
  readonly index: number;
  /** Whether the outcome is in the ack buffer, or the lease was abandoned. Its handler may still be running. */
  ended: boolean;
  /** When the handler was stopped, by `nowMs`, or 0. A lease that is stopped and not ended is cleaning up at shutdown. */
  stoppedMs: number;
  /** Whether a caller has asked for the handler to stop. */
  isCancelled: boolean;
  /** Whether the lease has ended, and the cluster waits for its handler to end (rule W48). It counts as held. */
  isAwaited?: boolean;
  /** Whether an awaited handler has ended. */
  hasStopped?: boolean;
  /** The stream on which the Started message was sent, if it has been sent. */
  startedOver?: Stream;
  progress?: ProgressReport;
  sentProgress?: ProgressReport;
  progressDueMs?: number;
  /** The output that goes with the outcome. */
  note?: OutputNote;
}

export type OutputNote = Partial<Pick<Note, "outputKind" | "outputHead" | "omittedBytes" | "output">>;

/** The executions of one LeaseBatch. */
export interface HeldBatch {
  readonly token: bigint;
  readonly states: LeaseStates;
  readonly receivedMs: number;
  readonly received: Batch;
  /** The shortest time that any of its leases may wait for a slot. */
  readonly waitMs: number;
  /** The number of its leases that `Leases` still tracks. Heartbeats list the token while this is above zero. */
  held: number;
  /**
   * The executions that the worker has returned to the cluster without running them. `releasedOver` is the stream on
   * which the Release message was sent, if it has been sent.
   */
  readonly released: bigint[];
  releasedOver?: Stream;
}
