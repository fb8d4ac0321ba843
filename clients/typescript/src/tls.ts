/**
 * Supplies the TLS credentials from the options or the environment, and reloads the files that the environment names.
 */

import { isIP } from "node:net";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { type ChannelCredentials, type ChannelOptions, credentials } from "@grpc/grpc-js";
import { invalid } from "./errors.js";
import { readNamedFile, type Warn } from "./token.js";

/** The contents of PEM files. `authority` is the CA certificate; without it, the system's CAs are trusted. */
export interface Tls {
  authority?: Buffer;
  certificate?: Buffer;
  key?: Buffer;
}

const VARIABLES = ["RAFTSCHED_TLS_AUTHORITY", "RAFTSCHED_TLS_CERTIFICATE", "RAFTSCHED_TLS_KEY"];
const IP_SUFFIX = ".ip.invalid";

/**
 * gRPC sends a node's host as the TLS server name, and recent versions of Node.js refuse an IP address there. So an
 * address is sent as a name in a reserved domain, and `checkIdentity` checks the certificate against the address.
 */
export function serverNameOptions(address: string): ChannelOptions {
  const host = address.replace(/^\[|\]?:\d+$/g, "");
  return isIP(host) ? { "grpc.ssl_target_name_override": host.replaceAll(":", "x") + IP_SUFFIX } : {};
}

function checkIdentity(name: string, certificate: PeerCertificate): Error | undefined {
  const host = name.endsWith(IP_SUFFIX) ? name.slice(0, -IP_SUFFIX.length).replaceAll("x", ":") : name;
  return checkServerIdentity(host, certificate);
}

export function credentialsSource(
  given: Tls | undefined,
  warn: Warn = (text) => process.emitWarning(text),
): () => ChannelCredentials {
  const files = VARIABLES.map((variable) => ({ variable, path: process.env[variable] }));
  if (given || !usesTls(given)) {
    const fixed = given ? credentialsOf(given) : credentials.createInsecure();
    return () => fixed;
  }
  const read = (): Tls => {
    const contents = files.map(({ variable, path }) => (path ? readNamedFile(variable, path) : undefined));
    return { authority: contents[0], certificate: contents[1], key: contents[2] };
  };
  let tls = read();
  let current = credentialsOf(tls);
  let problem = "";
  return () => {
    try {
      const found = read();
      if (!isDeepStrictEqual(found, tls)) [tls, current] = [found, credentialsOf(found)];
      problem = "";
    } catch (error) {
      const { message } = error as Error;
      if (message !== problem) warn(`the earlier TLS files stay in use: ${message}`);
      problem = message;
    }
    return current;
  };
}

/** Whether connections are encrypted, by these settings or by the environment's. */
export function usesTls(given: Tls | undefined): boolean {
  return Boolean(given) || VARIABLES.some((variable) => process.env[variable]);
}

function credentialsOf({ authority: ca, key, certificate }: Tls): ChannelCredentials {
  try {
    // A Buffer reaches the session thread as a plain Uint8Array.
    const buffer = (pem?: Uint8Array) => pem && Buffer.from(pem);
    return credentials.createSsl(buffer(ca), buffer(key), buffer(certificate), { checkServerIdentity: checkIdentity });
  } catch (error) {
    throw invalid("tls", `needs PEM files, and a key that matches the certificate: ${error}`);
  }
}
