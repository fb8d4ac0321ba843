/**
 * Masks secrets in errors, output and log lines: the process's own access tokens, and whatever has the form of an
 * access token, a webhook secret, a private key, or the password of a URL or a connection string. Text is masked before
 * it is truncated, because a part of a secret would not match.
 */

const MASK = "***";
const URL_USER = /:\/\/[^\s"/:[?]*/.source;
/** Digits before parameters are a port, as in "http://h:8080?email=a@b". */
const NO_PORT = "(?![0-9]+[?;])";
/** A password may have an unescaped "@" or "/", which is often why an error quotes it. Digits before "/" are a port. */
const URL_PASSWORD = /(?:[0-9]*[^\s"@/0-9][^\s"@/]*\/[^\s"@:]*(?:@[^\s"/]*)?|[^\s"/]+)/.source;
/** The fields of PostgreSQL's connection string that tell a password beside them from source code. */
const LIBPQ_NAMES = "host|port|user|dbname|sslmode";
/** The value of such a password, or of PGPASSWORD, may be in quotes. */
const WORD_PASSWORD = /(?:'(?:\\.|[^'\\\n]){1,256}'|\\?"[^\s",][^"\n]{0,256}"|[^\s"']{1,256})/.source;
const UNFINISHED_WORD_PASSWORD = /(?:'(?:\\.|[^'\\\n]){0,256}['\\]?|\\?"[^"\n]{0,256}|[^\s"']{0,256})/.source;
/** The part of an unfinished URL or connection string that is no secret. */
const PUBLIC_START = new RegExp(`^(?:://[^:]*:?|(?:${LIBPQ_NAMES})=[^\\s,]* *[a-z]*=?|[?&; ]*[Pp][A-Za-z]*=?)`);
/**
 * The secrets that are recognized by their form. `unfinished` matches one that the end of the text may have cut.
 * `replacement` is for a form of which a part stays.
 */
const FORMS: { start: string; whole: RegExp; unfinished: RegExp; replacement?: string }[] = [
  { start: "rst_", whole: /rst_[0-9a-f]{32,}/g, unfinished: /rst_[0-9a-f]*$/ },
  { start: "whsec_", whole: /whsec_[A-Za-z0-9+/]{32,}=*/g, unfinished: /whsec_[A-Za-z0-9+/]*=*$/ },
  {
    start: "-----BEGIN ",
    whole:
      /-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[rn])*[A-Za-z0-9+/=]{16,})+(?:[\w\s+/=\\]{0,32}-----END [A-Z ]*KEY-----)?/g,
    unfinished: /-----BEGIN [A-Z ]*(?:-{0,4}|PRIVATE KEY-----[\w\s+/=\\]*(?:-{1,5}[A-Z ]*-{0,4})?)$/,
  },
  {
    start: "://",
    whole: new RegExp(`(${URL_USER}:)${NO_PORT}${URL_PASSWORD}@`, "g"),
    unfinished: new RegExp(`${URL_USER}(?::${NO_PORT}${URL_PASSWORD}?)?$`),
    replacement: `$1${MASK}@`,
  },
  ...["?password=", "&password=", "?Password=", "&Password="].map((start) => ({
    start,
    whole: new RegExp(`(\\${start})[^\\s"'&]+`, "g"),
    unfinished: new RegExp(`\\${start}[^\\s"'&]*$`),
    replacement: `$1${MASK}`,
  })),
  // A connection string of JDBC, ODBC or .NET separates its fields by ";", and may have a value in braces.
  ...["password=", "Password=", "PASSWORD=", "pwd=", "Pwd=", "PWD="]
    .flatMap((name) => [`;${name}`, `; ${name}`])
    .map((start) => ({
      start,
      whole: new RegExp(`(${start})(?:\\{[^\\s"}]{0,256}\\}|[^\\s"';])[^\\s"';]*`, "g"),
      unfinished: new RegExp(`${start}(?:\\{[^\\s"}]*|(?:\\{[^\\s"}]*\\})?[^\\s"';]*)$`),
      replacement: `$1${MASK}`,
    })),
  // A first field needs the ";" after it, which tells it from source code.
  {
    start: "Password=",
    whole: /Password=[^\s"';]{1,256};/g,
    unfinished: /Password=[^\s"';]{0,256}$/,
    replacement: `Password=${MASK};`,
  },
  // PostgreSQL's connection string separates its fields by spaces.
  ...LIBPQ_NAMES.split("|").map((name) => ({
    start: `${name}=`,
    whole: new RegExp(`(${name}=[^\\s,]{1,200} +password=)${WORD_PASSWORD}`, "g"),
    unfinished: new RegExp(`${name}=[^\\s,]{0,200}(?: +(?:[a-z]{0,8}|password=${UNFINISHED_WORD_PASSWORD}))?$`),
    replacement: `$1${MASK}`,
  })),
  {
    start: "password=",
    whole: new RegExp(`password=${WORD_PASSWORD}(?<!,)( +(?:${LIBPQ_NAMES})=)`, "g"),
    unfinished: new RegExp(`password=(?:${UNFINISHED_WORD_PASSWORD}|${WORD_PASSWORD}(?<!,) +[a-z]{0,7})$`),
    replacement: `password=${MASK}$1`,
  },
  {
    start: "PGPASSWORD=",
    whole: new RegExp(`PGPASSWORD=${WORD_PASSWORD}`, "g"),
    unfinished: new RegExp(`PGPASSWORD=${UNFINISHED_WORD_PASSWORD}$`),
    replacement: `PGPASSWORD=${MASK}`,
  },
];
/** Output is held back for at most this long a secret. A private key of 16,384 bits fits. */
const LONGEST_SECRET = 16 << 10;
/** A shorter beginning of a secret reveals too little to be masked. */
const REVEALING_LENGTH = 8;
/** A token that could be ordinary text is masked only after "Bearer ". Elsewhere, the gaps would reveal it. */
const ORDINARY = /^(.{0,7}|[A-Za-z][a-z]{0,14}|[A-Z]{0,15}|[0-9]{0,15})$/;
const MAX_TOKENS = 256;

/** The tokens in use, and earlier ones. The most recently registered is last. */
const tokens = new Set<string>();
/** Each way to write one of the tokens, with the text that replaces it. */
const spellings = new Map<string, string>();

export function registerToken(token: string): void {
  const isKnown = tokens.delete(token);
  if (token) tokens.add(token);
  if (tokens.size > MAX_TOKENS) tokens.delete(tokens.values().next().value as string);
  if (isKnown || !token) return;
  spellings.clear();
  // Longer tokens come first, because one token may contain another.
  for (const one of [...tokens].sort((one, other) => other.length - one.length)) {
    const label = ORDINARY.test(one) ? "Bearer " : "";
    for (const spelling of [one, encodeURIComponent(one), JSON.stringify(one).slice(1, -1)]) {
      spellings.set(label + spelling, label + MASK);
    }
  }
}

export function mask(text: string): string {
  let masked = text;
  for (const [spelling, replacement] of spellings) masked = masked.replaceAll(spelling, replacement);
  for (const { start, whole, replacement } of FORMS) {
    if (masked.includes(start)) masked = masked.replace(whole, replacement ?? MASK);
  }
  return masked;
}

/**
 * Returns the position from which a text may yet become a secret, if more is appended. No secret spans that position,
 * so the text before it can be masked by itself.
 */
export function unfinishedAt(fullText: string): number {
  const text = fullText.slice(-LONGEST_SECRET);
  const spans: [start: number, end: number][] = [];
  let cut = text.length;
  for (const spelling of spellings.keys()) {
    cut = Math.min(cut, startOfPrefix(text, spelling));
    for (let at = text.indexOf(spelling); at >= 0; at = text.indexOf(spelling, at + 1))
      spans.push([at, at + spelling.length]);
  }
  for (const { start, whole, unfinished } of FORMS) {
    cut = Math.min(cut, startOfPrefix(text, start));
    if (!text.includes(start)) continue;
    cut = Math.min(cut, unfinished.exec(text)?.index ?? cut);
    for (const { index, 0: secret } of text.matchAll(whole)) spans.push([index, index + secret.length]);
  }
  for (const [start, end] of spans.sort(([one], [other]) => other - one)) if (start < cut && cut < end) cut = start;
  return fullText.length - text.length + cut;
}

/** Masks the text from `unfinishedAt` on, when nothing more follows. It may be a secret that was cut off. */
export function maskUnfinished(text: string): string {
  const masked = mask(text);
  const shown = PUBLIC_START.exec(text)?.[0] ?? "";
  return masked === text && text.length - shown.length >= REVEALING_LENGTH ? shown + MASK : masked;
}

/** Returns the first position from which the rest of the text is a proper prefix of the secret. */
function startOfPrefix(text: string, secret: string): number {
  const first = secret.charAt(0);
  let at = text.indexOf(first, text.length - secret.length + 1);
  while (at >= 0 && !secret.startsWith(text.slice(at))) at = text.indexOf(first, at + 1);
  return at < 0 ? text.length : at;
}
