// Refreshes an expiring entry in the background.

import { pauseMs, sleep } from "./backoff.js";
import { FIRST_CONNECT_MAX_MS, nextConnectMaxMs } from "./platform.js";
import type { Request, Transport } from "./transport.js";

/** Refreshes per TTL. The entry survives the loss of one. */
const REFRESHES = 3;
const INTERVAL_MAX_MS = 60_000;

export interface Registration {
  /** Stops refreshing and removes the entry. If the node is unreachable, the entry expires instead. */
  close(): Promise<void>;
}

/** Throws the error of the first put. Later errors go to `onRetry`. */
export async function register(transport: Transport, first: Request, ttlMs: number): Promise<Registration> {
  if (!(ttlMs >= 1000)) throw new RangeError(`a TTL of ${ttlMs} ms is too short: use at least 1000`);
  // The holder keeps the removal from hitting a successor.
  const put = { ...first, query: { ...first.query, holder: Date.now() * 1000 } };
  await transport.call(put);
  const stop = new AbortController();
  const refreshing = refresh(transport, put, Math.min(ttlMs / REFRESHES, INTERVAL_MAX_MS), stop.signal);
  return {
    async close() {
      stop.abort();
      // A refresh that arrived after the removal would bring the entry back.
      await refreshing;
      await transport.attempt({ ...put, query: { ...put.query, ttl: "0s" } }).catch(() => undefined);
    },
  };
}

async function refresh(transport: Transport, put: Request, intervalMs: number, stop: AbortSignal): Promise<void> {
  let failures = 0;
  let pause = intervalMs;
  let connectMaxMs = FIRST_CONNECT_MAX_MS;
  while (await sleep(pause, stop)) {
    const due = performance.now() + intervalMs;
    try {
      await transport.attempt({ ...put, silenceMaxMs: intervalMs, connectMaxMs });
      connectMaxMs = FIRST_CONNECT_MAX_MS;
      failures = 0;
      pause = intervalMs;
    } catch (error) {
      transport.onRetry(error as Error);
      connectMaxMs = nextConnectMaxMs(connectMaxMs, error);
      pause = Math.max(0, Math.min(pauseMs(++failures), due - performance.now()));
    }
  }
}
