// Requests to a node: tokens, errors and retries. The platform carries them.

import { pauseMs, requestedPauseMs, sleep } from "./backoff.js";
import { connectionLost, isProxyFault, isTransient, mayHaveApplied, precedesRequestId, Refused, Unavailable, unsent, Waiting } from "./errors.js";
import { type Exchange, FIRST_CONNECT_MAX_MS, nextConnectMaxMs, type Platform, SILENCE_MAX_MS } from "./platform.js";
import { Slots } from "./queues.js";

/** A node serves 128 requests of one token at once, and 512 of local callers. Calls and waits together stay within that. */
const CALLS_MAX = 64;
const TOKEN_WAITS_MAX = 64;
const LOCAL_WAITS_MAX = 384;

const NO_REPLAY =
  "the write may have been applied, and the node that answered its retry did not confirm that; read the document before you write again";

export interface Options {
  /** A function is called for each request, and a 401 is then retried. */
  token?: string | (() => string | Promise<string>);
  /** PEM certificates to trust in place of Node.js's own. */
  ca?: string | Uint8Array;
  /**
   * Time for which a call retries before it throws `Unavailable`. Default: 60 s. A proxy's 429, 502, 503 and 504 are retried too.
   * After its other 5xx, a read is retried and a write throws `Unavailable`. One attempt fails after 45 s of silence, whatever this is.
   */
  retryMs?: number;
  /**
   * A write that is conditional or can apply twice, such as an increment, throws `Unavailable` if it may have been applied and the node
   * that gets its retry does not know it. If this is false, that node applies it again. Default: true.
   */
  atMostOnce?: boolean;
  /** Receives the errors of followers, watches and registrations that are retried in the background, and `Waiting`. Default: the console. */
  onRetry?: (error: Error) => void;
}

export interface Request {
  method: string;
  path: string;
  /** Parameters that are undefined or false are left out. */
  query?: Record<string, string | number | boolean | undefined>;
  body?: string;
  headers?: Record<string, string>;
  /** Time for which the request asks the node to wait. */
  waitMs?: number;
  silenceMaxMs?: number;
  /** A shorter limit for connecting, set by callers that will retry. */
  connectMaxMs?: number;
  /** When the call began to wait for earlier writes, by `performance.now`. */
  queuedAt?: number;
  /** True for a write that is conditional or can apply twice. */
  isUnrepeatable?: boolean;
  /** Asks for the answer to an earlier attempt. A node that has none writes nothing, and refuses. */
  replayOnly?: boolean;
}

export interface Answer<Body> {
  body: Body;
  headers: Record<string, string | string[] | undefined>;
}

export interface Decoded<Body> extends Answer<Body> {
  /** The body as it was received. */
  text: string;
}

type Attempt<Result> = (request: Request) => Promise<Result>;

export class Transport {
  readonly retryMs: number;
  readonly onRetry: (error: Error) => void;
  readonly randomId: () => string;
  readonly #node: string;
  readonly #exchange: Exchange;
  readonly #token: Options["token"];
  readonly #atMostOnce: boolean;
  readonly #calls = new Slots(CALLS_MAX);
  readonly #waits: Slots;
  /** When and why a call last ran out of retries, unless one has succeeded since. */
  #outage: { failedAt: number; why: Error } | undefined;

  constructor(platform: Platform, node: string, { token, ca, retryMs = 60_000, atMostOnce = true, onRetry }: Options) {
    // For messages. A password with a slash reads as a host and a path, and ends at the last `@`.
    this.#node = node.startsWith("unix:") ? node : redact(node.replace(/:\/\/.*@/, "://(hidden)@"));
    this.#exchange = platform.open(node, ca);
    this.#token = token;
    this.#atMostOnce = atMostOnce;
    this.#waits = new Slots(token ? TOKEN_WAITS_MAX : LOCAL_WAITS_MAX);
    this.randomId = platform.randomId;
    this.retryMs = retryMs;
    this.onRetry = onRetry ?? ((error) => console.warn(`${this.#node}: ${describe(error)}${error instanceof Waiting ? "" : "; retrying"}`));
  }

  get isSocket(): boolean {
    return this.#node.startsWith("unix:");
  }

  /** Makes one attempt, and returns the body of a successful response in pieces. */
  async send(request: Request, signal?: AbortSignal): Promise<Answer<AsyncIterable<string>>> {
    const { method, path, query = {}, body, headers, waitMs = 0, silenceMaxMs = SILENCE_MAX_MS } = request;
    const given = Object.entries({ ...query, replay_only: request.replayOnly }).filter(([, value]) => value !== undefined && value !== false);
    const search = given.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join("&");
    const response = await this.#exchange({
      method,
      target: `${path}?${search}`,
      headers: { "Content-Type": "application/json", ...(await this.#authorization()), ...headers },
      body,
      silenceMaxMs: silenceMaxMs + waitMs,
      connectMaxMs: request.connectMaxMs,
      signal,
    });
    if (response.status >= 300) throw new Refused(response.status, await text(response.body), response.headers["retry-after"]?.toString());
    return response;
  }

  /** Makes one attempt, and reads the whole response. */
  async read(request: Request): Promise<Answer<string>> {
    const { body, headers } = await this.send(request);
    return { body: await text(body), headers };
  }

  /** Makes one attempt, and decodes the response. */
  async attempt<Body>(request: Request): Promise<Decoded<Body>> {
    const { body, headers } = await this.read(request);
    return { body: JSON.parse(body) as Body, headers, text: body };
  }

  /** Like `attempt`, with retries. */
  call<Body>(request: Request): Promise<Decoded<Body>> {
    return this.retry(request, (limited) => this.attempt<Body>(limited));
  }

  /** Waits for a slot, and repeats an idempotent request until it gets a final answer or `retryMs` has passed. */
  async retry<Result>(request: Request, attempt: Attempt<Result>): Promise<Result> {
    const { queuedAt = performance.now() } = request;
    const slots = request.waitMs ? this.#waits : this.#calls;
    return slots.run(async () => {
      // In an outage, each queued call would otherwise add its own `retryMs` to the wait of those behind it.
      if (this.#outage && this.#outage.failedAt > queuedAt && performance.now() - queuedAt >= this.retryMs) {
        throw this.unavailable(this.#outage.why, request.headers?.["Idempotency-Key"]);
      }
      const result = await this.#repeat(request, attempt);
      this.#outage = undefined;
      return result;
    });
  }

  async #repeat<Result>(request: Request, attempt: Attempt<Result>): Promise<Result> {
    let isInDoubt = false;
    const deadline = performance.now() + this.retryMs;
    let connectMaxMs = FIRST_CONNECT_MAX_MS;
    for (let failures = 0; ; failures++) {
      // Even behind a socket, the node may have been restored, and so have lost the request ID.
      if (isInDoubt && request.isUnrepeatable) request = { ...request, replayOnly: this.#atMostOnce };
      const canRetry = performance.now() + connectMaxMs < deadline;
      try {
        return await attempt(canRetry ? { ...request, connectMaxMs } : request);
      } catch (error) {
        const why = error as Error;
        this.#throwIfFinal(request, why, { isInDoubt });
        isInDoubt ||= mayHaveApplied(why);
        const remaining = deadline - performance.now();
        if (remaining <= 0) {
          this.#outage = { failedAt: performance.now(), why };
          throw this.unavailable(why, request.headers?.["Idempotency-Key"]);
        }
        connectMaxMs = nextConnectMaxMs(connectMaxMs, error);
        await sleep(Math.min(Math.max(pauseMs(failures), requestedPauseMs(why)), remaining));
      }
    }
  }

  #throwIfFinal(request: Request, why: Error, { isInDoubt }: { isInDoubt: boolean }): void {
    const requestId = request.headers?.["Idempotency-Key"];
    if (requestId && isProxyFault(why)) throw new Unavailable(`the write may have been applied: ${describe(why)}`, why, requestId);
    if (this.isTransient(why)) return;
    if (requestId && isInDoubt && precedesRequestId(why)) {
      throw new Unavailable(`the write may have been applied, and its retry failed: ${describe(why)}`, why, requestId);
    }
    throw request.replayOnly ? new Unavailable(NO_REPLAY, why, requestId) : why;
  }

  /** A refused token is worth a retry if a function can supply another. */
  isTransient(error: unknown): boolean {
    return isTransient(error) || (typeof this.#token === "function" && error instanceof Refused && error.status === 401);
  }

  /** Returns true if a watch should reconnect after this error. */
  mayPass(error: Error, { hasBegun }: { hasBegun: boolean }): boolean {
    if (this.isTransient(error)) return true;
    // A proxy can answer anything while its backend restarts. Before the watch has begun, its 404 more likely means a wrong URL.
    return error instanceof Refused && (error.status >= 500 || error.status === 429 || (!error.code && hasBegun));
  }

  unavailable(why: Error, requestId?: string): Unavailable {
    const message = `${this.#node} is unavailable after ${this.retryMs / 1000} s: ${describe(why)}; check it with \`starling status\``;
    return new Unavailable(message, why, requestId);
  }

  async #authorization(): Promise<Record<string, string>> {
    let token = this.#token;
    try {
      if (typeof token === "function") token = await token();
    } catch (error) {
      // The token's source can be away for a while, as the node can.
      throw unsent(connectionLost(redact(`the token function failed: ${error}`)));
    }
    return token ? { Authorization: `Bearer ${token.trim()}` } : {};
  }
}

/** Hides a token, such as one that was given in place of its file's path. */
const redact = (message: string): string => message.replace(/(starling-token-)[\w-]{43}/g, "$1(hidden)");

async function text(pieces: AsyncIterable<string>): Promise<string> {
  let whole = "";
  for await (const piece of pieces) whole += piece;
  return whole;
}

/** A failure to connect to any of a host's addresses has a code, but no message. */
export const describe = (error: Error & { code?: string }): string => error.message || String(error.code);
