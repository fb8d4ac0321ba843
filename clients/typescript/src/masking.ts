/**
 * Masks secrets in errors and log lines: the process's own access tokens, and whatever has the form of an access token,
 * a webhook secret or a private key. Text is masked before it is truncated, because a part of a secret would not match.
 */

const MASK = "***";
const FORMS = [
  /rst_[0-9a-f]{32,}/g,
  /whsec_[A-Za-z0-9+/]{32,}=*/g,
  /-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[rn])*[A-Za-z0-9+/=]{16,})+(?:[\w\s+/=\\]{0,32}-----END [A-Z ]*KEY-----)?/g,
];
/** A token that could be ordinary text is masked only after "Bearer ". Elsewhere, the gaps would reveal it. */
const ORDINARY = /^(.{0,7}|[A-Za-z][a-z]{0,14}|[A-Z]{0,15}|[0-9]{0,15})$/;
const MAX_TOKENS = 256;

/** The tokens in use, and earlier ones. The most recently registered is last. */
const tokens = new Set<string>();

export function registerToken(token: string): void {
  tokens.delete(token);
  if (token) tokens.add(token);
  if (tokens.size > MAX_TOKENS) tokens.delete(tokens.values().next().value as string);
}

export function mask(text: string): string {
  let masked = text;
  // Longer tokens come first, because one token may contain another.
  for (const token of [...tokens].sort((one, other) => other.length - one.length)) {
    const label = ORDINARY.test(token) ? "Bearer " : "";
    for (const spelling of [token, encodeURIComponent(token), JSON.stringify(token).slice(1, -1)]) {
      masked = masked.replaceAll(label + spelling, label + MASK);
    }
  }
  return FORMS.reduce((rest, form) => rest.replace(form, MASK), masked);
}
