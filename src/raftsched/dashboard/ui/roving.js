// Implements a roving tabindex: a chart is a single Tab stop, and the arrow keys move the focus among its items.

/** @param {KeyboardEvent & {currentTarget: Element}} event */
export function moveFocus(event) {
  const items = /** @type {HTMLElement[]} */ ([...event.currentTarget.querySelectorAll("[tabindex]")]);
  const at = items.indexOf(/** @type {HTMLElement} */ (event.target));
  const to = {
    ArrowLeft: at - 1,
    ArrowUp: at - 1,
    ArrowRight: at + 1,
    ArrowDown: at + 1,
    Home: 0,
    End: items.length - 1,
  }[event.key];
  if (to === undefined || event.altKey || event.metaKey) return;
  event.preventDefault();
  items[to]?.focus();
}
