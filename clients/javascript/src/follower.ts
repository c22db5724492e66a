// A local copy of the values under a prefix, kept current in the background.

import { pauseMs, sleep } from "./backoff.js";
import { type Change, describeChanges } from "./changes.js";
import { connectionLost, Refused, StarlingError, Waiting } from "./errors.js";
import { type ChangeData, events, type Fields, readOmittedValue } from "./events.js";
import { Failover } from "./failover.js";
import type { JsonObject } from "./json.js";
import { type Applied, LocalCopy } from "./local-copy.js";
import { FIRST_CONNECT_MAX_MS, nextConnectMaxMs, SILENCE_MAX_MS } from "./platform.js";
import type { Transport } from "./transport.js";

const HOLD_DEFAULT_MS = 10_000;

type Values = Map<string, JsonObject>;

export interface FollowOptions {
  /** A filter such as `@.port == 80`. */
  where?: string;
  /** Start with what the node has, even if it is still waiting for its peers. */
  local?: boolean;
  /** How long to wait for the rest of another node's transaction, before a part is shown. The default is 10,000. */
  holdMs?: number;
  /**
   * Receives the changes after the first state. A promise that it returns is not awaited, and its errors are only logged.
   * Each changed document costs one request for `conflict`.
   */
  onChange?: (changes: Change[]) => unknown;
}

/**
 * Made by `Space.follow`. While the node is away, it keeps the last values and reconnects. After an error that a retry
 * cannot cure, such as a revoked token, every read throws that error. Values are shared between reads, so do not modify them.
 */
export class Follower {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #prefix: string;
  readonly #options: FollowOptions;
  readonly #copy = new LocalCopy();
  readonly #failover: Failover;
  readonly #closed = new AbortController();
  #connection?: AbortController;
  /** The position of a state that could not be resumed. The node holds back `synced` while it may be an empty replacement. */
  #replaces?: string;
  #reason?: Error = new StarlingError("the node has not finished syncing");
  #failure?: Error;
  /** True while the connection's events are applied as they arrive. */
  #isLive = false;
  /** True while the node holds the next state back for the rest of a transaction. */
  #isHeld = false;
  /** By the wall clock, which also runs while the host is suspended. */
  #heardAt = 0;
  /** The number of `catchUp` calls, and how many of them preceded the last connection that went live. */
  #catchUpsAsked = 0;
  #catchUpsDone = 0;
  #sleepers: (() => void)[] = [];

  private constructor(transport: Transport, path: string, prefix: string, options: FollowOptions) {
    this.#transport = transport;
    this.#path = path;
    this.#prefix = prefix;
    this.#options = options;
    this.#failover = new Failover(transport, options.where);
  }

  /** Returns a follower once it has its first state. */
  static async start(transport: Transport, path: string, prefix: string, options: FollowOptions): Promise<Follower> {
    const { where, local, holdMs, onChange, ...rest } = options;
    // This is no error, because a program may share one object of options with `list`.
    for (const name of Object.keys(rest)) console.warn(`follow ignores the unknown option "${name}": see FollowOptions`);
    const follower = new Follower(transport, path, prefix, { where, local, holdMs, onChange });
    void follower.#run();
    try {
      await follower.#wait(() => follower.#copy.version > 0);
    } catch (error) {
      follower.close();
      throw error;
    }
    return follower;
  }

  /** True while the follower has caught up with its node and is connected to it. */
  get isCurrent(): boolean {
    return !this.reason;
  }

  /** False while the values may have only a part of a transaction, because the rest took longer than `holdMs`. */
  get isWhole(): boolean {
    return this.#copy.isWhole;
  }

  /** Why the follower is not current: `Waiting`, or the last error. Undefined if it is current. */
  get reason(): Error | undefined {
    if (this.#closed.signal.aborted) return new StarlingError("the follower is closed");
    if (this.#reason || Math.abs(Date.now() - this.#heardAt) <= SILENCE_MAX_MS) return this.#reason ?? this.#failover.reason;
    return new StarlingError(`the follower has read nothing for ${SILENCE_MAX_MS / 1000} s`);
  }

  /** Returns the value of a full name, without a request. */
  get(name: string): JsonObject | undefined {
    if (this.#failure) throw this.#failure;
    return this.#copy.values.get(name);
  }

  /** Returns all values by name. */
  snapshot(): Values {
    if (this.#failure) throw this.#failure;
    return new Map(this.#copy.values);
  }

  /** Waits until the follower shows every write that its node has accepted so far, for up to `retryMs`. */
  async catchUp(): Promise<void> {
    // A write that changes nothing or misses the filter has no event to wait for. A resumed watch has a marker.
    const asked = ++this.#catchUpsAsked;
    if (this.#isLive) this.#connection?.abort();
    await this.#wait(() => this.#catchUpsDone >= asked && !this.#failover.reason);
  }

  /** Yields a snapshot at once and after each change, until `close`. A slow loop skips to the latest. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Values, void> {
    for (let seen = 0; !this.#closed.signal.aborted; ) {
      if (seen === this.#copy.version && !this.#failure) {
        await this.#woken();
      } else {
        seen = this.#copy.version;
        yield this.snapshot();
      }
    }
  }

  close(): void {
    this.#closed.abort();
    this.#connection?.abort();
    this.#wake();
  }

  #woken(): Promise<void> {
    return new Promise((resolve) => this.#sleepers.push(resolve));
  }

  #wake(): void {
    for (const resolve of this.#sleepers.splice(0)) resolve();
  }

  async #wait(isDone: () => boolean): Promise<void> {
    const hasEnded = () => isDone() || this.#failure !== undefined || this.#closed.signal.aborted;
    await this.#until(hasEnded, this.#transport.retryMs);
    // The node ends a hold by itself.
    await this.#until(() => hasEnded() || !this.#isHeld, (this.#options.holdMs ?? HOLD_DEFAULT_MS) + SILENCE_MAX_MS);
    if (this.#failure) throw this.#failure;
    if (!isDone()) throw this.#transport.unavailable(this.reason ?? new StarlingError("the follower has not caught up"));
  }

  async #until(holds: () => boolean, timeoutMs: number): Promise<void> {
    const ended = new AbortController();
    const timeout = sleep(timeoutMs, ended.signal);
    while (!holds()) {
      if (await Promise.race([this.#woken(), timeout])) break;
    }
    ended.abort();
  }

  async #run(): Promise<void> {
    const { signal } = this.#closed;
    let connectMaxMs = FIRST_CONNECT_MAX_MS;
    for (let failures = 0; !signal.aborted; ) {
      const error = await this.#watch(connectMaxMs).catch((error: Error) => error);
      const wasLive = this.#isLive;
      this.#isLive = false;
      if (wasLive) failures = 0;
      else this.#endHold();
      connectMaxMs = wasLive ? FIRST_CONNECT_MAX_MS : nextConnectMaxMs(connectMaxMs, error);
      if (!error || signal.aborted || (wasLive && this.#catchUpsAsked > this.#catchUpsDone)) continue;
      if (!this.#recover(error)) return;
      await sleep(pauseMs(failures++), signal);
    }
  }

  #endHold(): void {
    this.#isHeld = false;
    this.#wake();
  }

  /** Returns true if another connection is worth a try. */
  #recover(error: Error): boolean {
    this.#reason = error;
    if (error instanceof Refused && error.code === "position-of-another-store") {
      this.#replaces = this.#copy.values.size > 0 ? this.#copy.position : undefined;
      this.#copy.position = undefined;
      // The node's error advises a new watch, which the follower starts by itself. So it is not reported.
      return true;
    }
    if (!this.#transport.mayPass(error, { hasBegun: this.#copy.version > 0 })) {
      this.#failure = error;
      this.#wake();
      return false;
    }
    this.#transport.onRetry(error);
    return true;
  }

  /** Returns if the next connection is due at once. */
  async #watch(connectMaxMs: number): Promise<void> {
    const { position } = this.#copy;
    const { where, holdMs = HOLD_DEFAULT_MS } = this.#options;
    const hold = `${Math.round(holdMs)}ms`;
    const query = { prefix: this.#prefix, where, initial: true, entries: true, replaces: this.#replaces, waiting: true, hold };
    const headers = position ? { "Last-Event-ID": position } : undefined;
    const catchUps = this.#catchUpsAsked;
    this.#connection = new AbortController();
    this.#copy.beginWatch();
    const request = { method: "GET", path: `${this.#path}/watch`, query, headers, connectMaxMs };
    const answer = await this.#transport.send(request, this.#connection.signal);
    await this.#consume(events(answer.body), answer.headers["starling-node"]?.toString(), catchUps);
  }

  async #consume(stream: AsyncIterable<Fields>, node: string | undefined, catchUps: number): Promise<void> {
    let { position } = this.#copy;
    // An unfinished state may add to the one that is held, but never replace it.
    const takesUnfinished = this.#options.local && (position !== undefined || this.#copy.values.size === 0);
    let isState = false;
    let isWhole = true;
    for await (const { event = "message", data = "", id } of stream) {
      this.#heardAt = Date.now();
      position = id ?? position;
      if (event === "message" && data) {
        await this.#stage(JSON.parse(data) as ChangeData);
        isState = false;
      } else if (event === "holding") {
        this.#isHeld = true;
      } else if (event === "waiting") {
        const { spaces = [], entries = false } = JSON.parse(data) as Partial<Waiting>;
        this.#reason = new Waiting(spaces, entries);
        this.#transport.onRetry(this.#reason);
        if (!takesUnfinished) this.#endHold();
      } else if (event === "state" || event === "synced") {
        isState = true;
        isWhole = !(JSON.parse(data) as { partial?: boolean }).partial;
        if (event === "synced") this.#copy.stageRemovalOfUnconfirmed();
      }
      if (this.#closed.signal.aborted) return;
      if (!((this.#isLive && isState) || event === "synced" || (event === "waiting" && takesUnfinished))) continue;
      const review = await this.#failover.review(this.#copy.takeStaged(), { node, isNewState: !this.#copy.position });
      for (const [name, update] of review.released) this.#copy.stage(name, update);
      this.#failover.accept(review);
      if (event === "synced") this.#reason = this.#replaces = undefined;
      const applied = this.#copy.publish(position, isWhole);
      this.#isHeld = false;
      this.#catchUpsDone = catchUps;
      this.#isLive = true;
      this.#wake();
      await this.#report(applied);
      if (catchUps < this.#catchUpsAsked) return;
    }
    throw connectionLost("the node ended the watch");
  }

  async #stage(event: ChangeData): Promise<void> {
    const path = event.space_name ? `/v1/spaces/${event.space}` : this.#path;
    const document = encodeURIComponent(event.name);
    const route = `${path}/docs/${document}`;
    const value = event.deleted ? undefined : (event.value ?? (await readOmittedValue(this.#transport, route, event.heads.join())));
    const version = event.heads.length > 0 ? { spacePath: path, document: event.name, heads: event.heads } : undefined;
    const live = value && version && { heads: event.heads.join(), conflictsPath: `${path}/conflicts/${document}` };
    this.#copy.stage(this.#copy.nameOf(event), { value, version, ...live });
  }

  async #report(applied: Applied[]): Promise<void> {
    const { onChange } = this.#options;
    if (!onChange || applied.length === 0) return;
    const changes = await describeChanges(this.#transport, applied);
    if (this.#closed.signal.aborted) return;
    Promise.resolve(changes)
      .then(onChange)
      .catch((error: unknown) => console.error("onChange failed:", error));
  }
}
