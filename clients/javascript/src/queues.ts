// Queues that order a client's writes and limit its connections. They hold one item for each pending call, and refuse none.

/** Runs a limited number of tasks at once, in order of arrival. */
export class Slots {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(count: number) {
    this.#free = count;
  }

  async run<T>(task: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((start) => this.#waiting.push(start));
    try {
      return await task();
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.#free++;
    }
  }
}

/** Receives the time at which it was queued, by `performance.now`. */
type Write<T> = (queuedAt: number) => Promise<T>;

/** Orders the writes to each document. A write joins all of its documents' queues in one step, so two cannot wait for each other. */
export class WriteOrder {
  /** The end of each document's writes. If the last ones are increments, also the time from which more may run beside them. */
  readonly #last = new Map<string, { ended: Promise<void>; shared?: Promise<void> }>();

  /** Runs a write once the earlier ones have succeeded or failed. Later ones do not wait for it. */
  async afterEarlier<T>(names: string[], write: Write<T>): Promise<T> {
    const queuedAt = performance.now();
    await Promise.all(names.map((name) => this.#last.get(name)?.ended));
    return write(queuedAt);
  }

  /** Like `afterEarlier`, and later writes wait for this one. */
  inTurn<T>(names: string[], write: Write<T>): Promise<T> {
    const result = this.afterEarlier(names, write);
    this.#append(names, result);
    return result;
  }

  /** Like `inTurn`, but consecutive increments commute, and run together. */
  increment<T>(name: string, write: Write<T>): Promise<T> {
    const queuedAt = performance.now();
    const last = this.#last.get(name);
    const shared = last?.shared ?? last?.ended ?? Promise.resolve();
    const result = shared.then(() => write(queuedAt));
    this.#append([name], Promise.allSettled([last?.ended, result]), shared);
    return result;
  }

  #append(names: string[], writes: Promise<unknown>, shared?: Promise<void>): void {
    const forget = (): void => {
      for (const name of names) if (this.#last.get(name)?.ended === ended) this.#last.delete(name);
    };
    const ended = writes.then(forget, forget);
    for (const name of names) this.#last.set(name, { ended, shared });
  }
}
