/** Defines RaftschedError, and converts gRPC statuses to it. */

import { fromBinary } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { type StatusObject, status } from "@grpc/grpc-js";
import { type CreateError, CreateErrorSchema } from "./gen/raftsched/v1/job_pb.js";
import { mask } from "./masking.js";

/** The stable name of an error. These are the common ones; docs/errors.md lists all that come from nodes. */
export type Reason =
  | "INVALID_FIELD"
  | "NAME_TAKEN"
  | "JOB_KEY_TAKEN"
  | "JOB_NOT_FOUND"
  | "JOB_RUNNING"
  | "JOB_FINISHED"
  | "JOB_FAILED"
  | "IDEMPOTENCY_CONFLICT"
  | "NO_RESULT"
  | "RESULT_REMOVED"
  | "UNAUTHENTICATED"
  | "PERMISSION_DENIED"
  | "UNAVAILABLE"
  | "OUTCOME_UNKNOWN"
  | (string & {});

/** A failed call or an invalid setting. */
export class RaftschedError extends Error {
  override name = "RaftschedError";
  /** The name of the invalid input, if there is one. */
  field?: string;
  metadata: Record<string, string> = {};
  /** The request id with which a write was sent. After OUTCOME_UNKNOWN, retry the write safely with this id. */
  requestId?: string;

  constructor(
    readonly code: status,
    /** The node's reason for the error. If the error comes from gRPC or a proxy, this is the name of `code`. */
    readonly reason: Reason,
    message: string,
  ) {
    super(mask(message));
  }

  /**
   * Whether the job has succeeded, but retention or the size budget has removed its result. If the job itself is gone
   * too, the reason is JOB_NOT_FOUND or EXECUTION_NOT_FOUND.
   */
  get resultRemoved(): boolean {
    return this.reason === "RESULT_REMOVED" || this.metadata.result === "removed";
  }
}

export function invalid(field: string, problem: string): RaftschedError {
  return Object.assign(new RaftschedError(status.INVALID_ARGUMENT, "INVALID_FIELD", `${field}: ${problem}`), { field });
}

export function fromRpc({ code, details, metadata }: StatusObject): RaftschedError {
  const [encoded] = metadata.get("grpc-status-details-bin");
  if (!(encoded instanceof Uint8Array)) return fromTransport(code, details);
  // The stubs lack google.rpc.Status, but CreateError has the same fields and can decode it.
  return fromStatus({ code, message: details, details: fromBinary(CreateErrorSchema, encoded).details });
}

/** The errors that no node has sent. Their reasons do not show that, because a node has UNAUTHENTICATED too. */
const networkErrors = new WeakSet<RaftschedError>();

export function networkError(code: status, message: string): RaftschedError {
  const error = new RaftschedError(code, String(status[code]), message);
  networkErrors.add(error);
  return error;
}

/** Recognizes a proxy's page and an incomplete response, which grpc-js distinguishes only by their text. */
function fromTransport(code: status, text: string): RaftschedError {
  if (/RST_STREAM|^(No message received|No status information|Write error|Received HTTP status code 200)/.test(text)) {
    return networkError(status.UNAVAILABLE, `the response is incomplete: ${text}`);
  }
  // With the status 200, grpc-js takes a page's first characters for a length. The lowest character is the tab.
  const isText = Number(/^Received message larger than max \((\d+)/.exec(text)?.[1]) >= 0x09000000;
  const http = isText ? "200" : /^Received HTTP status code (\d+)/.exec(text)?.[1];
  if (!http) return networkError(code, text);
  const mayHaveForwarded = /^[25]/.test(http);
  const message = `a proxy or web server responded with HTTP ${http} instead of gRPC`;
  return networkError(mayHaveForwarded ? status.UNAVAILABLE : code, message);
}

export function fromStatus({
  code,
  message,
  details,
}: Pick<CreateError, "code" | "message" | "details">): RaftschedError {
  const detail = (type: string) => details.find(({ typeUrl }) => typeUrl.endsWith(`/google.rpc.${type}`))?.value;
  const info = detail("ErrorInfo");
  const error = new RaftschedError(code, textOf(info, 1) || String(status[code]), message);
  error.metadata = Object.fromEntries(fieldsOf(info, 3).map((entry) => [textOf(entry, 1), textOf(entry, 2)]));
  error.field = textOf(fieldsOf(detail("BadRequest"), 1)[0], 1) || undefined;
  return error;
}

/** Whether an error comes from gRPC or a proxy, and not from a node's response. */
export function isFromNetwork(error: RaftschedError): boolean {
  return networkErrors.has(error);
}

/** Whether an error suggests that the node behind a connection cannot serve calls. */
export function cannotServe({ code }: RaftschedError): boolean {
  // If a connection closes during a call, grpc-js may report CANCELLED.
  return [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.CANCELLED].includes(code);
}

/** Returns how long an overloaded node has asked the client to wait, or 0. */
export function retryAfterMs({ reason, metadata }: RaftschedError): number {
  return (reason === "OVERLOADED" && Math.max(Number(metadata.retry_after_ms), 0)) || 0;
}

/** Copies a node's error for another call, which has its own request id. */
export function copyOf({ code, reason, message, field, metadata }: RaftschedError): RaftschedError {
  return Object.assign(new RaftschedError(code, reason, message), { field, metadata });
}

export function isRetryable(error: RaftschedError): boolean {
  return cannotServe(error) || ["OVERLOADED", "LEADER_NOT_READY", "CALENDAR_CHANGED"].includes(error.reason);
}

/**
 * Returns the raw values of the string or message field with the number `wanted`. Google's error details are decoded by
 * hand in this way, because the package has no stubs for them.
 */
export function fieldsOf(message: Uint8Array | undefined, wanted: number): Uint8Array[] {
  const reader = new BinaryReader(message ?? new Uint8Array());
  const values = [];
  while (reader.pos < reader.len) {
    const [number, type] = reader.tag();
    if (number === wanted && type === WireType.LengthDelimited) values.push(reader.bytes());
    else reader.skip(type, number);
  }
  return values;
}

function textOf(message: Uint8Array | undefined, number: number): string {
  return new TextDecoder().decode(fieldsOf(message, number)[0]);
}
