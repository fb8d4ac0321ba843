/** Supplies the token from the options or the environment, and reloads RAFTSCHED_TOKEN_FILE. */

import { isUtf8 } from "node:buffer";
import { readFileSync } from "node:fs";
import { invalid } from "./errors.js";
import { registerToken } from "./masking.js";

const FILE_VARIABLE = "RAFTSCHED_TOKEN_FILE";
const READ_EVERY_MS = 1_000;
const TOKEN = /^[!-~]*$/;

/** Returns the current token. It reads the token file at most once a second, or at once with `reload`. */
export type TokenSource = (reload?: boolean) => string;

export type Warn = (text: string) => void;

export function tokenSource(given: string | undefined, warn: Warn = (text) => process.emitWarning(text)): TokenSource {
  const variable = tokenVariable();
  let token = (given ?? process.env[variable] ?? "").trim();
  if (!TOKEN.test(token)) throw invalid("token", "must be ASCII characters without spaces");
  registerToken(token);
  const path = process.env[FILE_VARIABLE];
  if (token || given !== undefined || !path) return () => token;
  token = readToken(path);
  let readMs = performance.now();
  // The last error of a reload, so that each is logged once.
  let problem = "";
  return (reload = false) => {
    if (!reload && performance.now() - readMs < READ_EVERY_MS) return token;
    readMs = performance.now();
    try {
      token = readToken(path);
      problem = "";
    } catch (error) {
      const { message } = error as Error;
      if (message !== problem) warn(`the earlier token stays in use: ${message}`);
      problem = message;
    }
    return token;
  };
}

export function warnIfFileIsIgnored(given: string | undefined, token: string): void {
  const [variable, path] = [tokenVariable(), process.env[FILE_VARIABLE]];
  if (given === undefined && process.env[variable]?.trim() && path && !holdsToken(path, token)) {
    process.emitWarning(`${FILE_VARIABLE} is ignored, because ${variable} is set too; unset one of them`);
  }
}

/** Names the variable with the access token. In a shell job's command, RAFTSCHED_TOKEN holds the fencing token. */
function tokenVariable(): string {
  const isFencingToken = process.env.RAFTSCHED_EXECUTION_ID && /^\d{1,20}$/.test(process.env.RAFTSCHED_TOKEN ?? "");
  return isFencingToken ? "RAFTSCHED_ACCESS_TOKEN" : "RAFTSCHED_TOKEN";
}

function holdsToken(path: string, token: string): boolean {
  try {
    return readToken(path) === token;
  } catch {
    return false;
  }
}

/**
 * Reads the file that an environment variable names. The error omits the path, because the variable may have been set
 * to the secret itself by mistake.
 */
export function readNamedFile(variable: string, path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (error) {
    throw invalid(variable, `must name a file that can be read: ${(error as NodeJS.ErrnoException).code}`);
  }
}

function readToken(path: string): string {
  const content = readNamedFile(FILE_VARIABLE, path);
  // UTF-16 without a byte order mark is often valid UTF-8, with a NUL beside each letter.
  if (!isUtf8(content) || content.includes(0)) throw invalid(FILE_VARIABLE, `${path} is not UTF-8 text; save as UTF-8`);
  // A byte order mark stays in the text, where `\s` matches it.
  const [token, ...more] = tokenWords(content.toString());
  if (!token || more.length || !TOKEN.test(token)) {
    const found = token ? "" : ", but the file is empty or has only comments";
    throw invalid(FILE_VARIABLE, `must name a file that holds one token and nothing else${found}`);
  }
  registerToken(token);
  return token;
}

/**
 * Returns the words of a token file outside its comments. A token may itself begin with "#", so "#text" is a comment
 * only if some line does not begin with "#".
 */
function tokenWords(text: string): string[] {
  const wordsWithout = (comments: RegExp) => text.replace(comments, "").match(/\S+/g);
  return wordsWithout(/^\s*#.*$/gm) ?? wordsWithout(/^\s*#([ \t].*)?$/gm) ?? [];
}
