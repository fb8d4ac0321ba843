/** The children of one spawn: the pages in which they are uploaded, and the handle that reads and cancels them. */

import { create } from "@bufbuild/protobuf";
import { encodedSize, MAX_BULK_BYTES, MAX_BULK_JOBS, type NewJob } from "../client.js";
import { invalid } from "../errors.js";
import { PermanentError } from "../failures.js";
import {
  type Child,
  ChildSchema,
  ChildService,
  type JournalEntry,
  JournalEntryType,
} from "../gen/raftsched/v1/child_pb.js";
import { type Job, JobSchema, JobState } from "../gen/raftsched/v1/job_pb.js";
import { jobOf } from "../job-options.js";
import { type Decoder, decodeStored } from "../values.js";
import type { Run } from "./run.js";
import type { Steps } from "./steps.js";

/** An array, a generator or a stream, but not a string. */
export type Items<T> = (Iterable<T> | AsyncIterable<T>) & object;

/** A child has ended without success. `Children.results` throws this, and so does `Execution.wait`. */
export class ChildFailed extends PermanentError {
  override name = "raftsched.ChildFailed";

  constructor(readonly child: Child) {
    super(`child job ${child.jobId} (${child.handler}) has failed: ${child.error}`);
  }
}

type Spawn = Pick<JournalEntry, "spawn" | "name" | "results">;

/** The jobs of one spawn, whose results have the type `R`. */
export class Children<R> {
  readonly #run: Run;
  readonly #entry: Spawn;
  readonly #decode: Decoder<R>;
  readonly #steps: Steps;

  constructor(
    run: Run,
    entry: Spawn,
    /** The number of children. */
    readonly size: number,
    decode: Decoder<R>,
    steps: Steps,
  ) {
    this.#run = run;
    this.#entry = entry;
    this.#decode = decode;
    this.#steps = steps;
  }

  /**
   * Yields the results in the order of spawning, and fetches further pages as needed. Throws ChildFailed at a failed
   * child. At an unfinished one, it throws ChildFailed if a later child has failed, and otherwise a PermanentError.
   */
  async *results(): AsyncGenerator<R> {
    const { spawn, results } = this.#entry;
    let count = 0;
    for await (const child of this.#hasSucceeded ? results : list(this.#run, spawn, { withResults: true })) {
      if (child.state === JobState.DEAD_LETTER) throw errorOf(this.#run, spawn, child);
      if (child.state !== JobState.SUCCEEDED) break;
      yield decodeStored(`child job ${child.jobId}`, this.#decode, child.result, child.encoding);
      count++;
    }
    if (count === this.size) return;
    const failed = await firstFailed(this.#run, spawn);
    if (failed) throw errorOf(this.#run, spawn, failed);
    throw new PermanentError("a child is unfinished: await wait() before reading the results");
  }

  /** Yields the children that have ended without success, with their positions and errors. */
  async *failed(): AsyncGenerator<Child> {
    if (!this.#hasSucceeded) yield* list(this.#run, this.#entry.spawn, { failedOnly: true });
  }

  /** Cancels the unfinished children, with their descendants. These children can then no longer fail the parent. */
  async cancel(): Promise<void> {
    const run = this.#run;
    const { spawn, name } = this.#entry;
    // A `catch` or `finally` block also runs when the handler leaves for a wait.
    run.admit();
    const ending = this.#steps.endSiblings();
    if (ending) await ending;
    run.overlaps.refuseDuringStep("cancel");
    if ((await run.reach({ type: JournalEntryType.CANCEL, name })).settled) return;
    await run.call(ChildService.method.cancelChildren, { ...run.lease, spawn });
    run.journal.onRecorded();
  }

  /** Whether the journal has the results of all the children. */
  get #hasSucceeded(): boolean {
    return this.#entry.results.length === this.size;
  }
}

/** Returns the error of a wait that has found failed children in these spawns. */
export async function failureOfWait(run: Run, spawns: number[]): Promise<ChildFailed> {
  for (const spawn of spawns) {
    const failed = await firstFailed(run, spawn);
    if (failed) return errorOf(run, spawn, failed);
  }
  // Every run must take the branch of the failure, even if the child is no longer listed as failed.
  const child = create(ChildSchema, { handler: "unknown", error: "the child has been replayed since the wait" });
  return errorOf(run, spawns[0] as number, child);
}

/** Prefers a dead letter, because an earlier run may have cancelled the other children after its error. */
async function firstFailed(run: Run, spawn: number): Promise<Child | undefined> {
  let cancelled: Child | undefined;
  for await (const child of list(run, spawn, { failedOnly: true })) {
    if (child.state === JobState.DEAD_LETTER) return child;
    cancelled ??= child;
  }
  return cancelled;
}

function errorOf(run: Run, spawn: number, child: Child): ChildFailed {
  const error = new ChildFailed(child);
  run.unhandled.onChildFailed(spawn, error);
  return error;
}

async function* list(run: Run, spawn: number, filter: { withResults?: boolean; failedOnly?: boolean }) {
  const request = { ...filter, executionId: run.lease.executionId, spawn, pageSize: 1_000 };
  let pageToken = "";
  do {
    const page = await run.call(ChildService.method.listChildren, { ...request, pageToken });
    yield* page.children;
    pageToken = page.nextPageToken;
  } while (pageToken);
}

/** Yields the pages of an upload. The first is empty, and asks whether the spawn exists before `items` is read. */
export async function* pagesOf<T>(items: Items<T>, describe: (item: T) => NewJob) {
  if (typeof items !== "object" || !items || !(Symbol.iterator in items || Symbol.asyncIterator in items)) {
    throw invalid("jobs", "must be an array, or another iterable");
  }
  yield {};
  let page = { offset: 0, jobs: [] as Job[] };
  let bytes = 0;
  for await (const item of items) {
    const { handler, ...settings } = describe(item);
    const job = create(JobSchema, jobOf(handler, settings, false));
    // The iterable may reuse its buffer.
    job.payload = Buffer.from(job.payload);
    const position = page.offset + page.jobs.length;
    const size = encodedSize(JobSchema, job, position);
    if (page.jobs.length === MAX_BULK_JOBS || (bytes && bytes + size > MAX_BULK_BYTES)) {
      yield page;
      [page, bytes] = [{ offset: position, jobs: [] }, 0];
    }
    page.jobs.push(job);
    bytes += size;
  }
  yield { ...page, last: true };
}
