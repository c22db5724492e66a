// Pauses between retries.

import { setTimeout } from "node:timers/promises";

const FIRST_PAUSE_MS = 100;
const PAUSE_MAX_MS = 5000;

/** Doubles with each failure, up to a maximum. Jitter keeps many clients from returning at once. */
export const pauseMs = (failures: number): number =>
  Math.min(FIRST_PAUSE_MS * 2 ** failures, PAUSE_MAX_MS) * (0.5 + Math.random() / 2);

/** Returns false if the signal ended the pause. */
export const sleep = (ms: number, signal?: AbortSignal): Promise<boolean> => setTimeout(ms, true, { signal }).catch(() => false);
