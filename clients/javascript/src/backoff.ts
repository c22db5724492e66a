// Pauses between retries.

import { isRateLimit, Refused } from "./errors.js";

const FIRST_PAUSE_MS = 100;
const PAUSE_MAX_MS = 5000;
/** A longer timer would overflow and fire at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

/** Doubles with each failure, up to a maximum. Jitter keeps many clients from returning at once. */
export const pauseMs = (failures: number): number =>
  Math.min(FIRST_PAUSE_MS * 2 ** failures, PAUSE_MAX_MS) * (0.5 + Math.random() / 2);

/** Returns the `Retry-After` of a proxy's 429, which is seconds or a date (RFC 9110, section 10.2.3), or else 0. */
export function requestedPauseMs(error: unknown): number {
  if (!(error instanceof Refused && isRateLimit(error) && error.retryAfter)) return 0;
  return /^\d+$/.test(error.retryAfter) ? 1000 * Number(error.retryAfter) : Date.parse(error.retryAfter) - Date.now() || 0;
}

/** Returns false if the signal ended the pause. */
export function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve(!signal?.aborted);
    };
    const timer = setTimeout(end, Math.min(ms, TIMER_MAX_MS));
    signal?.addEventListener("abort", end);
    if (signal?.aborted) end();
  });
}
