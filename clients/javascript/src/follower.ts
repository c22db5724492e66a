// A local copy of the values under a prefix, kept current in the background.

import { isDeepStrictEqual } from "node:util";
import { pauseMs, sleep } from "./backoff.js";
import { connectionLost, isTransient, Refused } from "./errors.js";
import { events } from "./events.js";
import type { JsonObject } from "./json.js";
import type { Request, Transport } from "./transport.js";

type Values = Map<string, JsonObject>;

interface Change {
  name: string;
  value?: JsonObject;
  deleted?: boolean;
  ttl_ms?: number;
}

/**
 * Made by `Space.follow`. While the node is away, it keeps the last values and reconnects. After an error that a retry
 * cannot cure, such as a revoked token, every read throws that error. Values are shared between reads, so do not modify them.
 */
export class Follower {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #query: Request["query"];
  readonly #closed = new AbortController();
  #values: Values = new Map();
  /** The position of the values, and which of them are expiring entries. */
  #position?: string;
  /** The position of a state that could not be resumed. The node holds back `synced` while it may be an empty replacement. */
  #replaces?: string;
  #entries = new Set<string>();
  #version = 0;
  #isCurrent = false;
  #failure?: Error;
  #interruption = new Error("the node has not finished syncing");
  #waiting: (() => void)[] = [];

  private constructor(transport: Transport, path: string, query: Request["query"]) {
    this.#transport = transport;
    this.#path = path;
    this.#query = { ...query, initial: true, entries: true };
  }

  /** Returns a follower once it has all values. */
  static async start(transport: Transport, path: string, query: Request["query"]): Promise<Follower> {
    const follower = new Follower(transport, path, query);
    void follower.#run();
    const loaded = new AbortController();
    // A longer timer would overflow and fire at once.
    const timedOut = await Promise.race([follower.#changed(), sleep(Math.min(transport.retryMs, 2 ** 31 - 1), loaded.signal)]);
    loaded.abort();
    if (timedOut) {
      follower.close();
      throw transport.unavailable(follower.#interruption);
    }
    if (follower.#failure) throw follower.#failure;
    return follower;
  }

  /** False from a lost connection until the follower has caught up again. */
  get isCurrent(): boolean {
    return this.#isCurrent && !this.#closed.signal.aborted;
  }

  /** Returns the value of a full name, without a request. */
  get(name: string): JsonObject | undefined {
    if (this.#failure) throw this.#failure;
    return this.#values.get(name);
  }

  /** Returns all values by name. */
  snapshot(): Values {
    if (this.#failure) throw this.#failure;
    return new Map(this.#values);
  }

  /** Yields a snapshot at once and after each change, until `close`. A slow loop skips to the latest. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Values, void> {
    for (let seen = 0; !this.#closed.signal.aborted; ) {
      if (seen === this.#version && !this.#failure) {
        await this.#changed();
      } else {
        seen = this.#version;
        yield this.snapshot();
      }
    }
  }

  close(): void {
    this.#closed.abort();
    this.#wake();
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }

  #publish(): void {
    this.#version++;
    this.#wake();
  }

  async #run(): Promise<void> {
    const { signal } = this.#closed;
    let failures = 0;
    do {
      const error = await this.#watch().catch((error: Error) => error);
      if (this.#isCurrent) failures = 0;
      this.#isCurrent = false;
      if (signal.aborted || !this.#recover(error)) return;
    } while (await sleep(pauseMs(failures++), signal));
  }

  /** Returns true if another connection is worth a try. */
  #recover(error: Error): boolean {
    if (error instanceof Refused && error.code === "position-of-another-store") {
      this.#replaces = this.#values.size > 0 ? this.#position : undefined;
      this.#position = undefined;
    } else if (error instanceof Refused && error.status === 400 && this.#replaces) {
      // A node before 0.4.0 does not know the parameter.
      this.#replaces = undefined;
    } else if (!(isTransient(error) || (error instanceof Refused && error.status >= 500))) {
      this.#failure = error;
      this.#wake();
      return false;
    }
    this.#interruption = error;
    this.#transport.onRetry(error);
    return true;
  }

  async #watch(): Promise<never> {
    const headers = this.#position ? { "Last-Event-ID": this.#position } : undefined;
    const query = { ...this.#query, replaces: this.#replaces };
    const request = { method: "GET", path: `${this.#path}/watch`, query, headers };
    const { body } = await this.#transport.send(request, this.#closed.signal);
    // Changes go into a copy until `synced`. It starts without entries, because the node resends the live ones.
    const values = new Map([...this.#values].filter(([name]) => this.#position && !this.#entries.has(name)));
    const entries = new Set<string>();
    for await (const { event = "message", data, id } of events(body)) {
      if (event === "message" && data) {
        await this.#apply(JSON.parse(data) as Change, values, entries);
      } else if (event === "synced") {
        if (!this.#version || !isDeepStrictEqual(values, this.#values)) this.#publish();
        [this.#values, this.#entries, this.#isCurrent] = [values, entries, true];
      }
      if (values === this.#values) this.#position = id ?? this.#position;
    }
    throw connectionLost("the node ended the watch");
  }

  async #apply(change: Change, values: Values, entries: Set<string>): Promise<void> {
    const { name } = change;
    const value = change.deleted ? undefined : (change.value ?? (await this.#fetch(name)));
    if (values === this.#values && !isDeepStrictEqual(values.get(name), value)) this.#publish();
    if (value) values.set(name, value);
    else values.delete(name);
    if (value && change.ttl_ms) entries.add(name);
    else entries.delete(name);
  }

  /** Reads a value that is too large for an event. */
  async #fetch(name: string): Promise<JsonObject | undefined> {
    try {
      return (await this.#transport.attempt<JsonObject>({ method: "GET", path: `${this.#path}/docs/${encodeURIComponent(name)}` })).body;
    } catch (error) {
      if (error instanceof Refused && error.code === "unknown-document") return undefined;
      throw error;
    }
  }
}
