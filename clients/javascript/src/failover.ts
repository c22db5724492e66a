// Keeps a follower from going back in time when its watch moves to a node that is behind.
//
// Where the new node's version differs, its update is held back until it includes the heads that the follower has shown.
// Heads can vanish for good, so the wait is limited. A node that was restored keeps its key, and is followed at once.
// So is one whose fleet was started anew.

import { Refused, StarlingError } from "./errors.js";
import type { Update, Version } from "./local-copy.js";
import type { Transport } from "./transport.js";

const HOLD_MAX_MS = 300_000;
/** Least time between two checks of all held documents. An event for one of them is checked at once. */
const REVIEW_PERIOD_MS = 10_000;
/** Most deletions whose heads are remembered. The oldest are dropped. */
const DELETIONS_MAX = 10_000;

type Updates = Map<string, Update>;

interface Review {
  node?: string;
  released: Updates;
  held: Updates;
  coversAll: boolean;
}

interface Listed {
  name: string;
  heads: string[];
  deleted?: boolean;
}

export class Failover {
  readonly #transport: Transport;
  readonly #where?: string;
  #node?: string;
  readonly #documents = new Map<string, Version>();
  readonly #deletions = new Map<string, Version>();
  readonly #held: Updates = new Map();
  #heldSince = 0;
  #reviewedAt = 0;

  constructor(transport: Transport, where?: string) {
    this.#transport = transport;
    this.#where = where;
  }

  get reason(): Error | undefined {
    return this.#held.size > 0 ? new StarlingError(`the node is behind the last one in ${this.#held.size} document(s)`) : undefined;
  }

  /** Decides which updates to show. It makes requests but changes nothing, so it may fail. */
  async review(updates: Updates, { node, isNewState }: { node?: string; isNewState: boolean }): Promise<Review> {
    const coversAll = isNewState || performance.now() - this.#reviewedAt > REVIEW_PERIOD_MS;
    const isSwitch = isNewState && (!node || node !== this.#node || this.#held.size > 0);
    const isLate = this.#held.size > 0 && performance.now() - this.#heldSince > HOLD_MAX_MS;
    const earlier: Updates = new Map(coversAll && !isSwitch ? this.#held : []);
    for (const name of isSwitch ? this.#deletions.keys() : []) earlier.set(name, {});
    const review: Review = { node, released: new Map(), held: new Map(), coversAll };
    const unrelated = isSwitch ? await this.#unrelatedSpaces() : undefined;
    for (const [name, update] of new Map([...earlier, ...updates])) {
      const known = this.#documents.get(name) ?? this.#deletions.get(name);
      const shown = known && (unrelated ? !unrelated.has(known.spacePath) : this.#held.has(name)) && known;
      const version = shown ? await this.#versionIncluding(shown, update) : update.version;
      if (!shown || version) {
        review.released.set(name, update.value ? update : { version });
      } else if (isLate) {
        this.#transport.onRetry(new StarlingError(`after ${HOLD_MAX_MS / 1000} s, taking the node's older version of ${name}`));
        review.released.set(name, update);
      } else {
        review.held.set(name, update);
      }
    }
    return review;
  }

  /** Records that the released updates are shown. */
  accept({ node, released, held, coversAll }: Review): void {
    this.#node = node;
    if (coversAll) this.#reviewedAt = performance.now();
    if (this.#held.size === 0) this.#heldSince = performance.now();
    for (const [name, update] of held) this.#held.set(name, update);
    for (const [name, { value, version }] of released) {
      for (const versions of [this.#held, this.#documents, this.#deletions]) versions.delete(name);
      if (version) (value ? this.#documents : this.#deletions).set(name, version);
    }
    for (const oldest of this.#deletions.keys()) {
      if (this.#deletions.size <= DELETIONS_MAX) break;
      this.#deletions.delete(oldest);
    }
  }

  /** The spaces in which the previous node is no member, so that its changes will never arrive. */
  async #unrelatedSpaces(): Promise<Set<string>> {
    const paths = new Set([...this.#documents.values(), ...this.#deletions.values()].map(({ spacePath }) => spacePath));
    for (const path of paths) {
      const isRelated = await this.#transport.attempt<{ items: { key: string }[] }>({ method: "GET", path: `${path}/members` }).then(
        ({ body }) => !this.#node || body.items.some(({ key }) => key === this.#node),
        (error: unknown) => !(error instanceof Refused && error.code === "unknown-space"),
      );
      if (isRelated) paths.delete(path);
    }
    return paths;
  }

  /** Returns the update's version if merging `shown` leaves its value as it is. Any node can answer that. */
  async #versionIncluding(shown: Version, update: Update): Promise<Version | undefined> {
    try {
      const version = update.version ?? (await this.#versionOfAbsent(shown));
      if (!version || shown.heads.every((head) => version.heads.includes(head))) return version;
      const merged = { ...version, heads: [...new Set([...version.heads, ...shown.heads])] };
      return (await this.#read(merged)) === (await this.#read(version)) ? version : undefined;
    } catch (error) {
      // A node that has not synced is just behind, and must not hold up a pattern's other spaces.
      if (error instanceof Refused && error.code && (error.joining || !this.#transport.isTransient(error))) return undefined;
      throw error;
    }
  }

  /** The version of a document that the watch omits because it is deleted or does not match the filter. */
  async #versionOfAbsent(shown: Version): Promise<Version | undefined> {
    const found = await this.#find(shown);
    const isAbsent = found && (found.deleted || (this.#where && !(await this.#find(shown, this.#where))));
    return isAbsent ? { ...shown, heads: found.heads } : undefined;
  }

  async #find({ spacePath, document }: Version, where?: string): Promise<Listed | undefined> {
    const query = { prefix: document, limit: 1, deleted: true, where };
    const { body } = await this.#transport.attempt<{ items: Listed[] }>({ method: "GET", path: `${spacePath}/docs`, query });
    return body.items.find(({ name }) => name === document);
  }

  async #read({ spacePath, document, heads }: Version): Promise<string> {
    const path = `${spacePath}/docs/${encodeURIComponent(document)}`;
    return (await this.#transport.read({ method: "GET", path, query: { at: heads.join() } })).body;
  }
}
