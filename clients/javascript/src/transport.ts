// HTTP requests to a node, over its socket, TCP or TLS.

import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { urlToHttpOptions } from "node:url";
import { pauseMs, sleep } from "./backoff.js";
import { connectionLost, isTransient, Refused, Unavailable } from "./errors.js";

/** Longest silence on a connection. The node answers `busy` after 30 s, and an idle watch sends a comment every 15 s. */
const SILENCE_MAX_MS = 45_000;

export interface Options {
  token?: string;
  /** PEM certificates to trust in place of Node.js's own. */
  ca?: string | Uint8Array;
  /** Time for which a call retries before it throws `Unavailable`. Default: 60 s. */
  retryMs?: number;
  /** Receives the errors of followers and registrations that are retried in the background. Default: standard error. */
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
}

export interface Answer<Body> {
  body: Body;
  headers: Record<string, string | string[] | undefined>;
}

export interface Decoded<Body> extends Answer<Body> {
  /** The body as it was received. */
  text: string;
}

export class Transport {
  readonly retryMs: number;
  readonly onRetry: (error: Error) => void;
  readonly #node: string;
  readonly #options: https.RequestOptions;
  readonly #root: string = "";
  readonly #headers: Record<string, string>;

  constructor(node: string, { token, ca, retryMs = 60_000, onRetry }: Options) {
    this.#node = node;
    this.retryMs = retryMs;
    this.onRetry = onRetry ?? ((error) => console.warn(`${node}: ${describe(error)}; retrying`));
    this.#headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token.trim()}` }) };
    if (/^unix:./.test(node)) {
      this.#options = { socketPath: node.slice("unix:".length) };
    } else if (/^https?:\/\/./.test(node)) {
      const url = new URL(node);
      this.#options = { ...urlToHttpOptions(url), ca: ca && Buffer.from(ca) };
      this.#root = url.pathname.replace(/\/$/, "");
    } else {
      throw new TypeError(`invalid node address "${node}": use unix:PATH, http://HOST:PORT or https://HOST:PORT`);
    }
  }

  /** Makes one attempt, and returns the body of a successful response in pieces. */
  async send({ method, path, query = {}, body, headers, waitMs = 0 }: Request, signal?: AbortSignal): Promise<Answer<AsyncIterable<string>>> {
    const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== false);
    const search = given.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join("&");
    const options = { ...this.#options, method, path: `${this.#root}${path}?${search}`, headers: { ...this.#headers, ...headers } };
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      const protocol = options.protocol === "https:" ? https : http;
      const request = protocol.request({ ...options, signal, timeout: SILENCE_MAX_MS + waitMs }, resolve);
      request.on("timeout", () => request.destroy(connectionLost("the node does not answer")));
      request.on("error", reject).end(body);
    });
    const status = response.statusCode ?? 0;
    if (status >= 300) throw new Refused(status, await text(response));
    return { body: response.setEncoding("utf8"), headers: response.headers };
  }

  /** Makes one attempt, and decodes the response. */
  async attempt<Body>(request: Request): Promise<Decoded<Body>> {
    const { body, headers } = await this.send(request);
    const received = await text(body);
    return { body: JSON.parse(received) as Body, headers, text: received };
  }

  /** Repeats an idempotent request until it gets a final answer or `retryMs` has passed. */
  async call<Body>(request: Request): Promise<Decoded<Body>> {
    const deadline = performance.now() + this.retryMs;
    for (let failures = 0; ; failures++) {
      try {
        return await this.attempt<Body>(request);
      } catch (error) {
        if (!isTransient(error)) throw error;
        const remaining = deadline - performance.now();
        if (remaining <= 0) throw this.unavailable(error as Error, request.headers?.["Idempotency-Key"]);
        await sleep(Math.min(pauseMs(failures), remaining));
      }
    }
  }

  unavailable(why: Error, requestId?: string): Unavailable {
    const message = `${this.#node} is unavailable after ${this.retryMs / 1000} s: ${describe(why)}; check it with \`starling status\``;
    return new Unavailable(message, why, requestId);
  }
}

/** A failure to connect to any of a host's addresses has a code, but no message. */
export const describe = (error: Error & { code?: string }): string => error.message || String(error.code);
