/** The children of one spawn: the pages in which they are uploaded, and the handle that reads and cancels them. */

import { create } from "@bufbuild/protobuf";
import { type Client, encodedSize, MAX_BULK_BYTES, MAX_BULK_JOBS, type NewJob } from "./client.js";
import { invalid } from "./errors.js";
import { PermanentError, type Suspended } from "./failures.js";
import { type Child, ChildService } from "./gen/raftsched/v1/child_pb.js";
import { type Job, JobSchema, JobState } from "./gen/raftsched/v1/job_pb.js";
import { jobOf } from "./job-options.js";
import { type Decoder, decodeStored } from "./values.js";

/** An array, a generator or a stream, but not a string. */
export type Items<T> = (Iterable<T> | AsyncIterable<T>) & object;

/** `Children.results` has reached a child that has ended without success. */
export class ChildFailed extends PermanentError {
  override name = "raftsched.ChildFailed";

  constructor(readonly child: Child) {
    super(`child job ${child.jobId} (${child.handler}) has failed: ${child.error}`);
  }
}

/** The run of the handler that has spawned the children. `Flow` provides it. */
interface Parent {
  readonly lease: { executionId: bigint; token: bigint };
  readonly call: Client["call"];
  readonly suspended?: Suspended;
}

/** The jobs of one spawn, whose results have the type `R`. */
export class Children<R> {
  readonly #parent: Parent;
  readonly #spawn: number;
  readonly #decode: Decoder<R>;

  constructor(
    parent: Parent,
    spawn: number,
    /** The number of children. */
    readonly size: number,
    decode: Decoder<R>,
  ) {
    this.#parent = parent;
    this.#spawn = spawn;
    this.#decode = decode;
  }

  /**
   * Yields the results in the order of spawning, and fetches further pages as needed. Throws ChildFailed at a failed
   * child, and a PermanentError at an unfinished one.
   */
  async *results(): AsyncGenerator<R> {
    let count = 0;
    for await (const child of this.#list({ withResults: true })) {
      if (child.state === JobState.DEAD_LETTER || child.state === JobState.CANCELLED) throw new ChildFailed(child);
      if (child.state !== JobState.SUCCEEDED) break;
      yield decodeStored(`child job ${child.jobId}`, this.#decode, child.result, child.encoding);
      count++;
    }
    if (count < this.size) throw new PermanentError("a child is unfinished: await wait() before reading the results");
  }

  /** Yields the children that have ended without success, with their positions and errors. */
  failed(): AsyncGenerator<Child> {
    return this.#list({ failedOnly: true });
  }

  /** Cancels the unfinished children, with their descendants. These children can then no longer fail the parent. */
  async cancel(): Promise<void> {
    // A `catch` or `finally` block also runs when the handler leaves for a wait.
    if (this.#parent.suspended) throw this.#parent.suspended;
    await this.#parent.call(ChildService.method.cancelChildren, { ...this.#parent.lease, spawn: this.#spawn });
  }

  async *#list(filter: { withResults?: boolean; failedOnly?: boolean }): AsyncGenerator<Child> {
    const request = { ...filter, executionId: this.#parent.lease.executionId, spawn: this.#spawn, pageSize: 1_000 };
    let pageToken = "";
    do {
      const page = await this.#parent.call(ChildService.method.listChildren, { ...request, pageToken });
      yield* page.children;
      pageToken = page.nextPageToken;
    } while (pageToken);
  }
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
