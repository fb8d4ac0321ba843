/** The spawns, steps and waits of one run of a handler. */

import { status } from "@grpc/grpc-js";
import { Children, type Items, pagesOf } from "./children.js";
import type { Client, NewJob } from "./client.js";
import { invalid, isRetryable, RaftschedError } from "./errors.js";
import { PermanentError, Snooze, Suspended, WaitTimeout } from "./failures.js";
import { type CheckWaitResponse, ChildService, WaitOutcome } from "./gen/raftsched/v1/child_pb.js";
import { ResultEncoding } from "./gen/raftsched/v1/execution_pb.js";
import { duration } from "./job-options.js";
import { checkOptions, checkType } from "./options.js";
import { type Decoder, decodeStored } from "./values.js";

const MAX_STEP_NAME = 150;
const FULL_DISKS_SNOOZE_MS = 30_000;

export interface WaitOptions {
  /** Throws WaitTimeout this long after the first run reached the wait, and again in later runs. Default: never. */
  timeoutMs?: number;
  /** Ends the wait as soon as one child has failed. The others continue, unless the handler cancels them. */
  failFast?: boolean;
}

/**
 * A run gets its Flow at the first such call. A handler that starts again and makes the same calls sends the same
 * requests, which is how the cluster recognizes its waits.
 */
export class Flow {
  /** Set once the cluster has recorded a wait, and never reset. */
  suspended?: Suspended;
  /** The spawns and steps that are in progress or have succeeded. */
  readonly #used = new Set<string>();
  /** Counts the calls in progress. A wait overlaps with no other call, and no spawn begins during a step. */
  readonly #active = { spawn: 0, step: 0, wait: 0 };
  #uploads = 0;
  /** The next wait for children covers the spawns with afterSpawn < number <= throughSpawn. */
  readonly #spawns = { afterSpawn: 0, throughSpawn: 0 };
  /** Counts the waits that have had an outcome, by what they waited for. */
  readonly #repeats = new Map<string, number>();
  readonly lease: { executionId: bigint; token: bigint };
  readonly call: Client["call"];

  constructor(execution: { id: bigint; token: bigint; signal: AbortSignal }, backend: Pick<Client, "call">) {
    this.lease = { executionId: execution.id, token: execution.token };
    this.call = (method, request) =>
      backend.call(method, request, { signal: execution.signal }).catch((error) => {
        if (error instanceof RaftschedError && error.reason === "DISKS_NEARLY_FULL") {
          throw new Snooze(FULL_DISKS_SNOOZE_MS, error.message);
        }
        throw permanentIf(status.FAILED_PRECONDITION, error);
      });
  }

  /** Returns the error that replaces the outcome of the handler, if any. */
  overrule(hasSucceeded: boolean): Error | undefined {
    if (this.suspended || !hasSucceeded || !(this.#active.spawn || this.#active.wait)) return this.suspended;
    return new PermanentError("the handler has returned during a spawn or a wait: is an await missing?");
  }

  spawn<T, R>(key: string, items: Items<T>, describe: (item: T) => NewJob, decode: Decoder<R>): Promise<Children<R>> {
    return this.#run("spawn", key, async () => {
      checkType("decode", decode, "a function");
      const upload = { ...this.lease, key, upload: ++this.#uploads };
      for await (const page of pagesOf(items, describe)) {
        const { spawn, count } = await this.call(ChildService.method.spawnChildren, { ...upload, ...page });
        this.#spawns.throughSpawn = Math.max(this.#spawns.throughSpawn, spawn);
        if (spawn) return new Children(this, spawn, count, decode);
      }
      throw new Error("the cluster has not completed the spawn at its last page");
    });
  }

  async step<T>(name: string, decode: Decoder<T>, remember: () => Promise<Uint8Array>): Promise<T> {
    if (typeof name !== "string" || !name || [...name].length > MAX_STEP_NAME) {
      throw new PermanentError(`a step's name must have 1 to ${MAX_STEP_NAME} characters`);
    }
    // The first run decodes the value too, so that it sees what later runs will see.
    return decodeStored(`step ${name}`, decode, await this.#run("step", name, remember), ResultEncoding.JSON_BYTES);
  }

  waitForChildren(options: WaitOptions): Promise<void> {
    return this.#wait(async () => {
      checkOptions(options, { timeoutMs: "a number", failFast: "a boolean" });
      const target = { ...this.#spawns, failFast: options.failFast ?? false };
      const { children } = await this.#check(target, options, "all children ended");
      if (!children?.unfinished) this.#spawns.afterSpawn = target.throughSpawn;
    });
  }

  waitForSignal<T>(name: string, decode: Decoder<T>, options: WaitOptions): Promise<T> {
    return this.#wait(async () => {
      if (!name) throw invalid("name", "must not be empty");
      checkType("decode", decode, "a function");
      checkOptions(options, { timeoutMs: "a number" });
      const { value, encoding } = await this.#check({ signal: name }, options, `the signal "${name}" came`);
      return decodeStored(`signal ${name}`, decode, value, encoding);
    });
  }

  #wait<T>(body: () => Promise<T>): Promise<T> {
    const waiting = this.#run("wait", "", body);
    // A wait rejects in normal use, so a missing `await` must not end the process. `overrule` reports that mistake.
    waiting.catch(() => {});
    return waiting;
  }

  async #check(target: object, { timeoutMs }: WaitOptions, event: string): Promise<CheckWaitResponse> {
    const identity = JSON.stringify(target, ["throughSpawn", "failFast", "signal"]);
    const repeat = this.#repeats.get(identity) ?? 0;
    // A timeout that is computed from a deadline is negative in a later run.
    const timeout = duration("timeoutMs", timeoutMs && Math.max(timeoutMs, 0));
    const response = await this.call(ChildService.method.checkWait, { ...this.lease, ...target, repeat, timeout });
    this.#repeats.set(identity, repeat + 1);
    if (response.outcome === WaitOutcome.TIMED_OUT) throw new WaitTimeout(`the wait has timed out before ${event}`);
    if (response.outcome !== WaitOutcome.SUSPEND) return response;
    this.suspended = new Suspended();
    throw this.suspended;
  }

  /** Runs the body of a call, unless the run's other calls forbid it. */
  async #run<T>(kind: "spawn" | "step" | "wait", name: string, body: () => Promise<T>): Promise<T> {
    const call = `${kind} "${name}"`;
    if (this.suspended) throw this.suspended;
    if (kind !== "step" && this.#active.step) {
      throw new PermanentError(`a ${kind} is not allowed during a step, because later runs skip the step`);
    }
    if (this.#active.wait || (kind === "wait" && this.#active.spawn)) {
      throw new PermanentError("a wait must not overlap with a spawn, a step or another wait: is an await missing?");
    }
    if (this.#used.has(call)) {
      const meaning = kind === "spawn" ? "a key stands for one list of children" : "a name stands for one result";
      throw new PermanentError(`${call} is used twice; ${meaning}, so give each ${kind} its own`);
    }
    if (kind !== "wait") this.#used.add(call);
    this.#active[kind]++;
    try {
      return await body();
    } catch (error) {
      this.#used.delete(call);
      throw kind === "step" ? error : permanentIf(status.INVALID_ARGUMENT, error);
    } finally {
      this.#active[kind]--;
    }
  }
}

/** Makes a refusal with this code permanent, if the next attempt would get it too. */
function permanentIf(code: status, error: unknown): unknown {
  if (!(error instanceof RaftschedError) || ["LEASE_OVER", "NODE_TOO_OLD"].includes(error.reason)) return error;
  return error.code === code && !isRetryable(error) ? new PermanentError(error.message, { cause: error }) : error;
}
