/** A handler's view of the execution that it runs. */

import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { status } from "@grpc/grpc-js";
import type { Client } from "./client.js";
import { checkedMs } from "./config.js";
import { invalid, RaftschedError } from "./errors.js";
import { KeyBusy } from "./failures.js";
import { DedupService } from "./gen/raftsched/v1/dedup_pb.js";
import {
  type JobKind,
  type LeaseBatch,
  type ProgressReport,
  ProgressReportSchema,
  type UpstreamExecution,
} from "./gen/raftsched/v1/worker_pb.js";
import { type Decoder, encodeResult } from "./values.js";

const MAX_PROGRESS_BYTES = 4 << 10;

/** Names work that should be done once. */
export interface Key {
  /** Shared by all handlers of the namespace, in every language. Default: the execution's idempotency key. */
  key?: string;
  /** How long the cluster remembers the key. Default: 7 days. */
  keepMs?: number;
}

/** One attempt. An execution may run more than once. */
export class Execution {
  readonly id: bigint;
  readonly jobId: bigint;
  /** The occurrence's time on its schedule, without jitter, backoff or delay. */
  readonly scheduledFor: Date;
  /** The same for every attempt of the occurrence, and in every language. */
  readonly idempotencyKey: string;
  /** Counts from 1. A failure raises it, but a lost lease does not. */
  readonly attempt: number;
  /** Grows with every lease, so a store that remembers the highest can refuse an attempt that was overtaken. */
  readonly token: bigint;
  /** The job's handler, namespace, queue, tenant, content type, run timeout and most attempts. */
  readonly job: JobKind;
  /** The jobs that this execution follows. An upstream without an execution has the executionId 0. */
  readonly upstreams: readonly UpstreamExecution[];
  readonly #lastProgress: ProgressReport | undefined;
  readonly #client: Client;
  readonly #attempt: AttemptState;

  constructor(batch: LeaseBatch, index: number, client: Client, attempt: AttemptState) {
    this.id = batch.executionIds[index] as bigint;
    this.jobId = batch.jobIds[index] as bigint;
    this.scheduledFor = new Date(Number(batch.scheduledForMs[index]));
    this.idempotencyKey = `${this.jobId}@${batch.scheduledForMs[index]}`;
    this.attempt = batch.attempts[index] ?? 1;
    this.token = batch.token;
    this.job = batch.kinds[batch.kindIndexes[index] ?? 0] as JobKind;
    const upstreams = batch.upstreams.find(({ executionId }) => executionId === this.id);
    this.upstreams = upstreams ? [...upstreams.executions, ...upstreams.others] : [];
    this.#lastProgress = batch.progress[String(this.id)];
    this.#client = client;
    this.#attempt = attempt;
  }

  /** Aborts when the handler should stop. Its reason is an ExecutionStopped. */
  get signal(): AbortSignal {
    return this.#attempt.controller.signal;
  }

  /**
   * Reports how far the handler has come, for people and for the next attempt. The value is JSON of up to 4 KiB. A
   * number with a total shows as a bar. The worker sends the latest report once a second, and when the attempt ends.
   */
  progress(value: unknown, { total = 0, message = "" }: { total?: number; message?: string } = {}): void {
    const encoded = Buffer.from(JSON.stringify(value) ?? "null");
    if (encoded.length > MAX_PROGRESS_BYTES) {
      throw invalid("value", `has ${encoded.length} bytes as JSON, and the limit is ${MAX_PROGRESS_BYTES}`);
    }
    if (!Number.isFinite(total) || total < 0) throw invalid("total", "must be a finite number from 0 on");
    const sequence = (this.#attempt.progress?.sequence ?? 0n) + 1n;
    const report = { value: encoded, total, message: String(message).slice(0, 1_000), sequence };
    this.#attempt.progress = create(ProgressReportSchema, report);
  }

  /** The value of the last progress of earlier attempts, if they reported any. Decode it with `json`. */
  lastProgress<T>(decode: Decoder<T>): T | undefined {
    return this.#lastProgress && decode(this.#lastProgress.value);
  }

  /** The result of an upstream, by its step's name or its job's id. Fails with NO_RESULT unless it has succeeded. */
  async upstreamResult<T>(upstream: string | bigint, decode: Decoder<T>): Promise<T> {
    const found = this.upstreams.find(({ node, jobId }) => upstream === node || upstream === jobId);
    if (!found) throw invalid("upstream", `"${upstream}" is no upstream of this execution`);
    if (!found.executionId) {
      throw new RaftschedError(status.FAILED_PRECONDITION, "NO_RESULT", `the upstream "${upstream}" has not run`);
    }
    return this.#client.result(found.executionId, decode, { signal: this.signal });
  }

  /**
   * Claims a key, calls `work`, and stores its result. If the key is done already, the stored result is returned
   * instead. After an error or a lost lease the next attempt takes the key over, and cannot know how far `work` came.
   * Throws KeyBusy while another attempt holds the key.
   */
  async dedup<T>(decode: Decoder<T>, work: () => T | Promise<T>, { key, keepMs }: Key = {}): Promise<T> {
    const owned = { namespace: this.job.namespace, key: key || this.idempotencyKey, token: this.token };
    const keep = keepMs === undefined ? undefined : durationFromMs(Math.round(checkedMs("keepMs", keepMs)));
    const request = { ...owned, executionId: this.id, keep };
    const claim = await this.#client.call(DedupService.method.claim, request, { signal: this.signal });
    if (claim.completed) return decode(claim.result);
    if (!claim.claimed) throw new KeyBusy(owned.key);
    const value = await work();
    let result: Uint8Array | undefined;
    try {
      result = encodeResult(value);
    } finally {
      // The work must not be done again, even if the handler was stopped or its result cannot be kept.
      await this.#client.call(DedupService.method.complete, { ...owned, result });
    }
    return value;
  }
}

/** The part of an attempt that the handler and the worker share. */
export interface AttemptState {
  readonly controller: AbortController;
  progress?: ProgressReport;
}
