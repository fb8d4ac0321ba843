// Holds the token and the choice of node. The token lasts as long as the browser's tab.

import { redraw } from "../lib/redraw.js";

const TOKEN_KEY = "raftsched.token";

/** The address of the page itself. A proxy may have put it below a path. */
export const HOME = new URL(".", location.href).href.slice(0, -1);

export const session = {
  token: sessionStorage.getItem(TOKEN_KEY) ?? "",
  needsToken: false,
  /** The node that calls go to. */
  url: HOME,
  /** @type {string[]} the nodes to try if that node fails */
  memberUrls: [],
  /** The node that the page last had to leave, until the reader dismisses the message. */
  leftUrl: "",
};

/** @param {string} token the empty string signs out */
export function useToken(token) {
  sessionStorage.setItem(TOKEN_KEY, token);
  session.token = token;
  session.needsToken = !token;
  redraw();
}

/** @param {string} url */
export function moveTo(url) {
  if (url === session.url) return;
  session.leftUrl = session.url;
  session.url = url;
  redraw();
}

/** @returns {Record<string, string>} */
export const credentials = (token = session.token) => (token ? { Authorization: `Bearer ${token}` } : {});
