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
  | "JOB_NOT_FOUND"
  | "JOB_RUNNING"
  | "JOB_FINISHED"
  | "JOB_FAILED"
  | "IDEMPOTENCY_CONFLICT"
  | "NO_RESULT"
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
}

export function invalid(field: string, problem: string): RaftschedError {
  return Object.assign(new RaftschedError(status.INVALID_ARGUMENT, "INVALID_FIELD", `${field}: ${problem}`), { field });
}

export function fromRpc({ code, details, metadata }: StatusObject): RaftschedError {
  const [encoded] = metadata.get("grpc-status-details-bin");
  // The stubs lack google.rpc.Status, but CreateError has the same fields and can decode it.
  const attached = encoded instanceof Uint8Array ? fromBinary(CreateErrorSchema, encoded).details : [];
  return fromStatus({ code, message: details, details: attached });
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

/** Whether a retryable error comes from gRPC or a proxy, and not from a node's response. */
export function isFromNetwork(error: RaftschedError): boolean {
  return error.reason === status[error.code];
}

export function isRetryable(error: RaftschedError): boolean {
  return (
    // If a connection closes during a call, grpc-js reports CANCELLED, or INTERNAL with RST_STREAM.
    [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.CANCELLED].includes(error.code) ||
    (error.reason === "INTERNAL" && error.message.includes("RST_STREAM")) ||
    ["OVERLOADED", "LEADER_NOT_READY", "CALENDAR_CHANGED"].includes(error.reason)
  );
}

/**
 * Returns the raw values of the string or message field with the number `wanted`. Google's error details are decoded by
 * hand in this way, because the package has no stubs for them.
 */
function fieldsOf(message: Uint8Array | undefined, wanted: number): Uint8Array[] {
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
