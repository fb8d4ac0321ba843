/**
 * Supplies the TLS credentials from the options or the environment, and reloads the files that the environment names.
 */

import { isDeepStrictEqual } from "node:util";
import { type ChannelCredentials, credentials } from "@grpc/grpc-js";
import { invalid } from "./errors.js";
import { readNamedFile } from "./token.js";

/** The contents of PEM files. `authority` is the CA certificate; without it, the system's CAs are trusted. */
export interface Tls {
  authority?: Buffer; // released name
  certificate?: Buffer;
  key?: Buffer;
}

const VARIABLES = ["RAFTSCHED_TLS_AUTHORITY", "RAFTSCHED_TLS_CERTIFICATE", "RAFTSCHED_TLS_KEY"];

export function credentialsSource(given: Tls | undefined): () => ChannelCredentials {
  const files = VARIABLES.map((variable) => ({ variable, path: process.env[variable] }));
  if (given || !files.some(({ path }) => path)) {
    const fixed = given ? credentialsOf(given) : credentials.createInsecure();
    return () => fixed;
  }
  const read = (): Tls => {
    const contents = files.map(({ variable, path }) => (path ? readNamedFile(variable, path) : undefined));
    return { authority: contents[0], certificate: contents[1], key: contents[2] };
  };
  let tls = read();
  let current = credentialsOf(tls);
  return () => {
    try {
      const found = read();
      if (!isDeepStrictEqual(found, tls)) [tls, current] = [found, credentialsOf(found)];
    } catch {
      // The files are probably being replaced. The previous credentials stay in use until the next call reads them
      // again.
    }
    return current;
  };
}

function credentialsOf({ authority: ca, key, certificate }: Tls): ChannelCredentials {
  try {
    // A Buffer reaches the session thread as a plain Uint8Array.
    const buffer = (pem?: Uint8Array) => pem && Buffer.from(pem);
    return credentials.createSsl(buffer(ca), buffer(key), buffer(certificate));
  } catch (error) {
    throw invalid("tls", `needs PEM files, and a key that matches the certificate: ${error}`);
  }
}
