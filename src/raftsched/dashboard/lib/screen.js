// Detects a phone-sized screen, for the layouts that CSS alone cannot switch.

import { redraw } from "./redraw.js";

const NARROW = matchMedia("(width < 600px)");
NARROW.addEventListener("change", redraw);

export const isPhone = () => NARROW.matches;
