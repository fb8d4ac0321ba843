/**
 * Reads a LeaseBatch in place. The generated decoder builds every value by reflection, which costs more than the rest
 * of a short execution. Each of the two threads reads the encoded batch, which is cheaper than cloning the decoded one.
 */

import { fromBinary } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { type RetryPolicy, RetryPolicySchema } from "../gen/raftsched/v1/job_pb.js";
import {
  type JobKind,
  JobKindSchema,
  type LeaseBatch,
  LeaseBatchSchema,
  UnnamedLimitsSchema,
  type Upstreams,
} from "../gen/raftsched/v1/worker_pb.js";
import { type LimitsByHandler, leftOpen, type TaskLimits, withLimits } from "./task-limits.js";

const FIELDS = new Map(LeaseBatchSchema.fields.map(({ number, localName }) => [number, localName]));
const KIND = JobKindSchema.field;
const { LengthDelimited, Varint } = WireType;

/** The policy that was decoded last, with its bytes. Most kinds have the same. */
let lastPolicy: { text: string; retry: RetryPolicy } | undefined;

/** An execution's id as the key of a Map, which finds a small number much faster than a `bigint`. */
export type IdKey = number | bigint;

export const keyOf = (id: bigint): IdKey => (id < 1n << 32n ? Number(id) : id);

export class Batch {
  /** The fields that are not columns. */
  readonly header: Pick<
    LeaseBatch,
    | "token"
    | "knownKinds"
    | "wantsReceipt"
    | "upstreams"
    | "progress"
    | "journalEntries"
    | "rounds"
    | "withCleanups"
    | "allowsLargeSteps"
  >;
  readonly upstreams: ReadonlyMap<bigint, Upstreams>;
  readonly #hasAnyEntries: boolean;
  /** The position of each id in `#bytes`. */
  readonly #executionIds: number[] = [];
  readonly #jobIds: number[] = [];
  readonly scheduledForMs: number[] = [];
  readonly attempts: number[] = [];
  /** The kinds that this batch adds to its stream's table. */
  readonly #newKinds: JobKind[] = [];
  /** The kind of each execution. */
  readonly #kinds: JobKind[];
  readonly #kindIndexes: number[] = [];
  /** By execution, the limits of its task that the worker must enforce, if any. Its kind includes them. */
  readonly limits: (TaskLimits | undefined)[] = [];
  /** The start and the end of each payload, and of each tenant, in `#bytes`. */
  readonly #payloadBounds: number[] = [];
  readonly #tenantBounds: number[] = [];
  readonly #bytes: Buffer;
  readonly #view: DataView;
  #position = 0;

  /** `table` has the kinds of the previous batch on the same stream, and is updated for the next one (rule W47). */
  constructor(
    readonly encoded: Uint8Array,
    table: JobKind[] = [],
  ) {
    this.#bytes = Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length);
    this.#view = new DataView(encoded.buffer, encoded.byteOffset, encoded.length);
    const others = this.#readColumns();
    this.header = fromBinary(LeaseBatchSchema, Buffer.concat(others));
    if (this.header.knownKinds > table.length) throw new RangeError("the LeaseBatch refers to unknown kinds");
    table.length = this.header.knownKinds;
    for (const kind of this.#newKinds) table.push(kind);
    this.#kinds = this.#executionIds.map((_, index) => table[this.#kindIndexes[index] ?? 0] as JobKind);
    this.upstreams = new Map(this.header.upstreams.map((one) => [one.executionId, one]));
    this.#hasAnyEntries = Object.keys(this.header.journalEntries).length > 0;
  }

  get size(): number {
    return this.#executionIds.length;
  }

  /** Adds the limits of tasks to the kinds that have left them open. Each thread calls it before it reads a kind. */
  addLimits(tasks: LimitsByHandler): void {
    if (!tasks.size) return;
    this.#kinds.forEach((kind, index) => {
      const named = tasks.get(kind.handler);
      const limits = named && leftOpen(named, kind);
      if (limits) [this.limits[index], this.#kinds[index]] = [limits, withLimits(kind, limits)];
    });
  }

  /** Returns Infinity if no execution has a run timeout. */
  shortestRunTimeoutMs(): number {
    return this.#kinds.reduce(
      (ms, { runTimeoutMs }) => (runTimeoutMs ? Math.min(ms, Number(runTimeoutMs)) : ms),
      Infinity,
    );
  }

  executionId(index: number): bigint {
    return this.#view.getBigUint64(this.#executionIds[index] as number, true);
  }

  /** Returns `keyOf` the execution's id. */
  executionKey(index: number): IdKey {
    const at = this.#executionIds[index] as number;
    return this.#view.getUint32(at + 4, true) ? this.executionId(index) : this.#view.getUint32(at, true);
  }

  /** Whether earlier runs of the execution have written to its journal. */
  hasJournalEntries(index: number): boolean {
    return this.#hasAnyEntries && String(this.executionId(index)) in this.header.journalEntries;
  }

  jobId(index: number): bigint {
    return this.#view.getBigUint64(this.#jobIds[index] as number, true);
  }

  kind(index: number): JobKind {
    return this.#kinds[index] as JobKind;
  }

  /** Returns the execution's kind with its tenant. It is a copy, because later batches share the kind. */
  job(index: number): JobKind {
    const job = { ...this.kind(index) };
    const bounds = this.#tenantBounds;
    if (bounds.length) job.tenant = this.#bytes.toString("utf8", bounds[2 * index], bounds[2 * index + 1]);
    return job;
  }

  /** Returns a view into the batch's buffer. */
  payload(index: number): Uint8Array {
    return this.encoded.subarray(this.#payloadBounds[2 * index] ?? 0, this.#payloadBounds[2 * index + 1] ?? 0);
  }

  /** Returns the encoded fields that are not columns. */
  #readColumns(): Uint8Array[] {
    const { encoded } = this;
    const others: Uint8Array[] = [];
    while (this.#position < encoded.length) {
      const start = this.#position;
      const tag = this.#varint();
      const length = this.#length(tag & 7);
      const end = this.#position + length;
      if (length < 0 || end > encoded.length) throw new RangeError("the LeaseBatch is truncated");
      if (!this.#readColumn(FIELDS.get(tag >>> 3), end)) others.push(encoded.subarray(start, end));
      this.#position = end;
    }
    return others;
  }

  /** Reads a field's values up to `end`, whether they are packed or not. Returns false if it is not a column. */
  #readColumn(field: string | undefined, end: number): boolean {
    if (field === "payloads") this.#payloadBounds.push(this.#position, end);
    else if (field === "tenants") this.#tenantBounds.push(this.#position, end);
    else if (field === "kinds") this.#newKinds.push(this.#readKind(this.#position, end));
    else if (field === "executionIds") this.#readIds(this.#executionIds, end);
    else if (field === "jobIds") this.#readIds(this.#jobIds, end);
    else if (field === "scheduledForMs") this.#readNumbers(this.scheduledForMs, end);
    else if (field === "attempts") this.#readNumbers(this.attempts, end);
    else if (field === "kindIndexes") this.#readNumbers(this.#kindIndexes, end);
    else return false;
    return true;
  }

  #readIds(column: number[], end: number): void {
    for (let at = this.#position; at < end; at += 8) column.push(at);
  }

  #readNumbers(column: number[], end: number): void {
    while (this.#position < end) column.push(this.#varint());
  }

  #readKind(start: number, end: number): JobKind {
    const kind: JobKind = {
      $typeName: "raftsched.v1.JobKind",
      namespace: "",
      handler: "",
      queue: "",
      contentType: "",
      tenant: "",
      runTimeoutMs: 0n,
      maxAttempts: 0,
      atMostOnceGraceMs: 0n,
    };
    // One conversion and its slices are cheaper than a conversion for each string, but are right only for ASCII.
    const latin1 = this.#bytes.toString("latin1", start, end);
    for (this.#position = start; this.#position < end; ) {
      const tag = this.#varint();
      const field = tag >>> 3;
      if (field === KIND.runTimeoutMs.number) kind.runTimeoutMs = BigInt(this.#varint());
      else if (field === KIND.maxAttempts.number) kind.maxAttempts = this.#varint();
      else if (field === KIND.atMostOnceGraceMs.number) kind.atMostOnceGraceMs = BigInt(this.#varint());
      else if (field === KIND.unnamed.number) {
        const length = this.#varint();
        kind.unnamed = fromBinary(UnnamedLimitsSchema, this.encoded.subarray(this.#position, this.#position + length));
        this.#position += length;
      } else if (field === KIND.retry.number) {
        const length = this.#varint();
        const text = latin1.slice(this.#position - start, this.#position - start + length);
        if (text !== lastPolicy?.text)
          lastPolicy = { text, retry: fromBinary(RetryPolicySchema, Buffer.from(text, "latin1")) };
        kind.retry = lastPolicy.retry;
        this.#position += length;
      } else {
        const length = this.#length(tag & 7);
        let text = latin1.slice(this.#position - start, this.#position - start + length);
        if (/[\x80-\xff]/.test(text)) text = this.#bytes.toString("utf8", this.#position, this.#position + length);
        this.#position += length;
        if (field === KIND.namespace.number) kind.namespace = text;
        else if (field === KIND.handler.number) kind.handler = text;
        else if (field === KIND.queue.number) kind.queue = text;
        else if (field === KIND.contentType.number) kind.contentType = text;
        else if (field === KIND.tenant.number) kind.tenant = text;
      }
    }
    return kind;
  }

  /** Moves to the start of a field's value, and returns the value's length. */
  #length(type: WireType): number {
    if (type === LengthDelimited) return this.#varint();
    if (type !== Varint) return new BinaryReader(this.encoded.subarray(this.#position)).skip(type).length;
    let end = this.#position;
    while (this.#view.getUint8(end) >= 128) end++;
    return end + 1 - this.#position;
  }

  /** Most values have one byte. This method is small, because the compiler copies it into each of its callers. */
  #varint(): number {
    const byte = this.#view.getUint8(this.#position++);
    return byte < 128 ? byte : this.#longVarint(--this.#position);
  }

  #longVarint(start: number): number {
    let value = 0;
    for (let scale = 1, byte = 128; byte >= 128; scale *= 128) {
      byte = this.#view.getUint8(this.#position++);
      value += (byte & 127) * scale;
    }
    // Only negative numbers are this large, such as times before 1970.
    return value > Number.MAX_SAFE_INTEGER ? Number(new BinaryReader(this.encoded.subarray(start)).int64()) : value;
  }
}
