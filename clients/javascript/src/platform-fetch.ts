// Requests from a browser, with `fetch`.

import { connectionLost } from "./errors.js";
import { type Incoming, type Outgoing, parseUrl, type Platform } from "./platform.js";

export const fetchPlatform: Platform = {
  open(node, ca) {
    const { origin, pathname } = parseUrl(node, "a browser needs http:// or https://");
    if (ca) throw new TypeError('a browser cannot use the option "ca": add the certificate to its trust store');
    return (request) => exchange(origin + pathname.replace(/\/$/, ""), request);
  },
  // `randomUUID` is missing on pages without TLS.
  randomId: () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join(""),
};

async function exchange(root: string, { method, target, headers, body, silenceMaxMs, signal }: Outgoing): Promise<Incoming> {
  if (/\/\.\.?[/?]/.test(target)) throw new TypeError('a browser cannot request the names "." and "..": it resolves them to another route');
  const ended = new AbortController();
  // An invalid header throws here, where it is not taken for a failure of the network.
  const request = new Request(root + target, { method, headers, body, cache: "no-store", redirect: "error" });
  const end = (): void => ended.abort();
  if (signal?.aborted) end();
  signal?.addEventListener("abort", end, { signal: ended.signal });
  // A page in the back/forward cache would keep its watch open, on one of the host's six connections. Its timers stand
  // still there, so the follower reconnects once the page is shown again.
  if (signal) globalThis.addEventListener?.("pagehide", end, { signal: ended.signal });

  async function inTime<T>(step: Promise<T>): Promise<T> {
    const timer = setTimeout(end, silenceMaxMs);
    try {
      return await step;
    } catch (error) {
      // A browser does not tell a script why a request failed.
      const why = ended.signal.aborted ? "the node does not answer" : `${error} (the network, the certificate or --allow-origin)`;
      end();
      throw connectionLost(why);
    } finally {
      clearTimeout(timer);
    }
  }

  async function* pieces(stream: Response["body"]): AsyncGenerator<string, void> {
    const reader = stream?.pipeThrough(new TextDecoderStream()).getReader();
    try {
      while (reader) {
        const { done, value } = await inTime(reader.read());
        if (done) return;
        yield value;
      }
    } finally {
      end();
    }
  }

  const response = await inTime(fetch(request, { signal: ended.signal }));
  return { status: response.status, headers: Object.fromEntries(response.headers), body: pieces(response.body) };
}
