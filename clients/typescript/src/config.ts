/** The connection settings: node addresses, token and TLS, from options or the environment. */

import { hostname, userInfo } from "node:os";
import { type ChannelCredentials, type ChannelOptions, type Client, Metadata } from "@grpc/grpc-js";
import { invalid } from "./errors.js";
import { checkOptions, type Shape } from "./options.js";
import { Rotation } from "./sockets.js";
import { credentialsSource, serverNameOptions, type Tls } from "./tls.js";
import { type TokenSource, tokenSource, type Warn } from "./token.js";

/** How to connect to a cluster. Options that are not set are read from the environment. */
export interface Config {
  /** Addresses as "host:port". Default: RAFTSCHED_NODES, or else the nodes of `raftsched dev`. */
  nodes?: readonly string[];
  /** Default: RAFTSCHED_TOKEN, or else the file RAFTSCHED_TOKEN_FILE, which may be replaced at any time. */
  token?: string;
  /** Default: the files RAFTSCHED_TLS_AUTHORITY, RAFTSCHED_TLS_CERTIFICATE and RAFTSCHED_TLS_KEY, or else no TLS. */
  tls?: Tls;
  /** The name that the audit trail records for this client. Default: RAFTSCHED_CALLER, or else user@host. */
  caller?: string;
  /** The timeout of a call, including all its retries. Default: 30,000. */
  timeoutMs?: number;
}

/**
 * A client accepts a worker's options too, so that a program can pass one object to both. It refuses `namespace`, which
 * would not apply to its jobs.
 */
const OPTIONS: Shape = {
  nodes: "a list of strings",
  token: "a string",
  tls: "an object",
  caller: "a string",
  timeoutMs: "a number",
  queues: "a list of strings",
  concurrency: "a number",
  name: "a string",
  graceMs: "a number",
  stuckAfterMs: "a number",
  logger: "anything",
};
const TLS_OPTIONS: Shape<Tls> = { authority: "anything", certificate: "anything", key: "anything" };

/** Checks the options of a client or worker, and returns a plain copy of those for connections. */
export function checkedConfig(options: Config, further: Shape = {}): Config {
  checkOptions(options, { ...OPTIONS, ...further });
  const { nodes, token, tls, caller, timeoutMs } = options;
  if (tls) checkOptions(tls, TLS_OPTIONS, "tls");
  const pems = tls && { authority: tls.authority, certificate: tls.certificate, key: tls.key };
  return { nodes: nodes && [...nodes], token, tls: pems, caller, timeoutMs };
}

const DEV_NODES = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"];
const CHANNEL_OPTIONS: ChannelOptions = {
  "grpc.max_receive_message_length": 64 << 20,
  "grpc.enable_http_proxy": 0,
  "grpc.enable_retries": 0,
  "grpc.enable_channelz": 0,
  "grpc.service_config_disable_resolution": 1,
  // gRPC's default backoff grows to two minutes, but a restarted node should be used again within seconds.
  "grpc.initial_reconnect_backoff_ms": 100,
  "grpc.max_reconnect_backoff_ms": 2_000,
  // A node may come back under its name with another address. The default is 30 s.
  "grpc.dns_min_time_between_resolutions_ms": 1_000,
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 10_000,
  "grpc.keepalive_permit_without_calls": 1,
  // Without this option, a new channel could reuse a dead connection from the process-wide pool.
  "grpc.use_local_subchannel_pool": 1,
};

/** Opens channels to nodes, from a Config that has been validated and completed with its defaults. */
export class Dialer {
  readonly addresses: readonly string[];
  readonly timeoutMs: number;
  /** Returns the current credentials, which are the same object until the TLS files change. */
  readonly credentials: () => ChannelCredentials;
  readonly #caller: string;
  readonly token: TokenSource;
  readonly #rotations = new Map<string, Rotation>();

  constructor({ nodes, token, tls, caller, timeoutMs = 30_000 }: Config, warn?: Warn) {
    const named = nodes ?? process.env.RAFTSCHED_NODES?.match(/[^\s,]+/g) ?? DEV_NODES;
    if (!named.length || !named.every((address) => /^[^\s"';/]+:\d+$/.test(address))) {
      throw invalid(nodes ? "nodes" : "RAFTSCHED_NODES", `${JSON.stringify(named)} is not a list of "host:port"`);
    }
    this.addresses = [...new Set(named)];
    this.timeoutMs = checkedMs("timeoutMs", timeoutMs);
    this.credentials = credentialsSource(tls, warn);
    this.#caller = encodeURIComponent(caller || process.env.RAFTSCHED_CALLER || `${userName()}@${hostname()}`);
    this.token = tokenSource(token, warn);
  }

  /** Returns a new channel to one node. The channel connects at its first call, and keeps no process alive. */
  dial(address: string, credentials = this.credentials()): Client {
    const rotation = this.#rotations.get(address) ?? new Rotation();
    this.#rotations.set(address, rotation);
    return rotation.open(address, credentials, { ...CHANNEL_OPTIONS, ...serverNameOptions(address) });
  }

  /** Returns the metadata for a call: the caller's name and the token. */
  metadata(): Metadata {
    const metadata = new Metadata();
    metadata.set("raftsched-caller", this.#caller);
    const token = this.token();
    if (token) metadata.set("authorization", `Bearer ${token}`);
    return metadata;
  }
}

export function checkedMs(field: string, value: number): number {
  if (!Number.isFinite(value) || value < 0)
    throw invalid(field, `${value} is not a number of milliseconds of at least 0`);
  return value;
}

function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // Containers often run with a user id that has no entry in /etc/passwd.
    return String(process.getuid?.());
  }
}
