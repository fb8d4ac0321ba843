// Redraws the page: at once if the user changes the view or a form, and otherwise at most once per animation frame.

// Redraws are deferred while a pointer is pressed, because they could move a button away before the release. Browsers
// do not report every release, so the deferral ends after this time.
const MAX_PRESS_MS = 500;

let deferredUntilMs = 0;
let draw = () => {};
let requested = false;

/** @param {() => void} drawPage */
export function drawWith(drawPage) {
  draw = drawPage;
  addEventListener("pointerdown", () => {
    deferredUntilMs = performance.now() + MAX_PRESS_MS;
  });
  addEventListener("pointerup", () => {
    deferredUntilMs = 0;
  });
  draw();
}

/**
 * Draws the page before the next event is handled. A button acts on the view for which it was drawn, so a change of the
 * view cannot wait for the next frame: a click could come first.
 */
export const drawNow = () => draw();

export function redraw() {
  if (requested) return;
  requested = true;
  requestAnimationFrame(() => {
    requested = false;
    if (performance.now() < deferredUntilMs) redraw();
    else draw();
  });
}
