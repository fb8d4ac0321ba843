// Draws the page again after a change, at most once a frame.

// A refresh between press and release could move a button from under the pointer. Not every release is reported.
const LONGEST_PRESS_MS = 500;

let heldUntilMs = 0;
let draw = () => {};
let requested = false;

/** @param {() => void} drawPage */
export function drawWith(drawPage) {
  draw = drawPage;
  addEventListener("pointerdown", () => {
    heldUntilMs = performance.now() + LONGEST_PRESS_MS;
  });
  addEventListener("pointerup", () => {
    heldUntilMs = 0;
  });
  draw();
}

export function redraw() {
  if (requested) return;
  requested = true;
  requestAnimationFrame(() => {
    requested = false;
    if (performance.now() < heldUntilMs) redraw();
    else draw();
  });
}
