// Tells a phone from a wider screen, for the layouts that a style sheet cannot switch.

import { redraw } from "./redraw.js";

const NARROW = matchMedia("(width < 600px)");
NARROW.addEventListener("change", redraw);

export const isPhone = () => NARROW.matches;
