// Knows the reader and the calls that the reader may make. The page hides the rest; the API does the refusing.

/** @type {Record<string, Api.CallName>} the node writes the name of each endpoint's call into the page */
const CALL_NAMES = JSON.parse(document.querySelector("meta[name=call-names]")?.getAttribute("content") ?? "{}");

/** @type {{data?: Api.WhoAmIResponse, problem?: {status: number}, pending: boolean}} */
let answer = { pending: true };

/** @param {typeof answer} whoAmI */
export function noteReader(whoAmI) {
  answer = whoAmI;
}

export const reader = () => answer.data;

export const isReaderKnown = () => !answer.pending;

/**
 * Allows everything if the node cannot tell, as one of an earlier release cannot.
 * @param {Api.CallName} name
 */
export const may = (name) =>
  isReaderKnown() && answer.problem?.status !== 403 && (answer.data?.calls.includes(name) ?? true);

/** @param {keyof Api.Calls} endpoint */
export const mayCall = (endpoint) => endpoint === "GET /api/whoami" || may(CALL_NAMES[endpoint]);

/** Returns the only namespace that the reader sees, or the empty string. The status then has no counts. */
export const ownNamespace = () => (may("GetLoad") ? "" : (reader()?.grant?.namespace ?? ""));
