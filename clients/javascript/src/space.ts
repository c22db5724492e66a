// Reads, writes, listings and expiring entries of one space.

import { type BatchLine, type BatchOptions, type BatchResult, prepareBatch } from "./batch.js";
import { asLine, asWriteResponse, type ConditionalLine, encodeLine, withoutLine } from "./conditional.js";
import { type Confirmation, type ConfirmedResponse, type ConfirmOptions, defaultTimeoutMs, type Nodes, OwnWrites, requireConfirmed } from "./confirmation.js";
import { type Conflict, type ConflictItem, parseConflict } from "./conflicts.js";
import { BatchFailed, Refused, Unavailable } from "./errors.js";
import { Follower, type FollowOptions } from "./follower.js";
import { encode, isPromise, type Json, type JsonObject, keepFloats, type Storable, type StorableObject } from "./json.js";
import { refuseUnknown } from "./options.js";
import { hasDotSegment, inPath } from "./paths.js";
import { WriteOrder } from "./queues.js";
import { register, type Registration } from "./registration.js";
import { isUnrepeatable } from "./repeats.js";
import { type Freshness, isReady, readFreshness } from "./replication.js";
import { parseTransaction, type Transaction, type TransactionLine, type TransactionResponse } from "./transaction.js";
import type { Request, Transport } from "./transport.js";
import { Watch, type WatchEvent, type WatchOptions } from "./watch.js";

export interface Document {
  value: JsonObject;
  /** The version that was read, for `base` and `ifHeads`. Empty for an expiring entry. */
  heads: string[];
}

export interface Item {
  name: string;
  heads: string[];
  /** The author (a key) and time (RFC 3339, by the author's clock) of the last change that the node stored. */
  author?: string;
  modified?: string;
  /** Present if values were requested. */
  value?: JsonObject;
  /** Present for an expiring entry. */
  ttl_ms?: number;
}

export interface ReadOptions {
  /** Until the node's first sync of the space, a listing or a read of an absent document is retried. This returns what the node has. */
  allowStale?: boolean;
}

export interface ListOptions extends ReadOptions {
  /** A filter such as `@.port == 80`. */
  where?: string;
  values?: boolean;
  entries?: boolean;
}

/** The options that single writes and transactions share. */
export interface CommitOptions {
  /** Wait up to `confirmMs` until this many other nodes have the write, or else throw `Unconfirmed`. */
  confirm?: Nodes;
  confirmMs?: number;
  /** A line for the history. */
  message?: string;
  /** The idempotency key. Default: a random one, which covers the retries of this call. */
  requestId?: string;
}

export interface WriteOptions extends CommitOptions {
  /** Write only if the document has these heads on this node. */
  ifHeads?: string[];
  /** Write only if the document does not exist on this node. The write loses to concurrent ordinary ones. */
  ifAbsent?: boolean;
}

/** A write that is durable on the node. Its heads may include other writers' changes, so they are no `base`. */
export interface Written {
  heads: string[];
  changed: boolean;
  created: boolean;
  /** True if a write from a base clashed with a later change. */
  conflict: boolean;
  /** Undefined without `confirm`. False only in the result of an `Unconfirmed`. */
  confirmed?: boolean;
  /** After a put with a base: the base for the same editor's next put. If it is absent, read the document again. */
  base?: string[];
  /** After an increment: the counter's new value on this node. It is rounded beyond 2^53. */
  value?: number;
}

export interface WriteResponse extends Pick<Written, "heads" | "changed" | "base" | "value"> {
  created?: boolean;
  conflict?: boolean;
  confirmed?: ConfirmedResponse;
}

interface WriteRequest extends Request {
  /** Returns the body to send in place of `body`, once it is the write's turn. */
  revise?: (queuedAt: number) => Promise<string>;
  /** The document, if the write is an increment without a condition. */
  increments?: string;
}

interface Page<T> {
  items: T[];
  next?: string;
  /** In a page of conflicts, the changes that were written with `wins`. */
  wins?: string[];
}

/**
 * The calls of a `Space`, which are the same on every platform. If its name is a pattern such as `site-*`, only `follow` and `watch` work.
 * Promises, raw bytes, NaN, invalid dates, iterators, `Map` and `Set` in a value throw before anything is written.
 *
 * Writes to one document take effect in the order of the calls. Later ones do not wait for a write with `confirm`.
 */
export class SpaceClient {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #ownWrites: OwnWrites;
  readonly #order = new WriteOrder();

  protected constructor(transport: Transport, name: string) {
    this.#transport = transport;
    this.#path = `/v1/spaces/${inPath(name)}`;
    this.#ownWrites = new OwnWrites(transport, this.#path, () => this.list());
  }

  /** Reads a document or an entry. Returns undefined if there is neither. */
  async get(name: string, options: ReadOptions = {}): Promise<Document | undefined> {
    const query = readQuery(options);
    const stored = hasDotSegment(name) && (await this.#listed(name));
    if (stored) return stored;
    try {
      const { body, headers } = await this.#transport.call<JsonObject>({ method: "GET", path: this.#route("docs", name), query });
      const heads = headers["starling-heads"];
      if (heads || !headers.etag) return { value: body, heads: heads ? String(heads).split(",") : [] };
    } catch (error) {
      if (error instanceof Refused && error.code === "unknown-document") return undefined;
      throw error;
    }
    // The heads did not fit into the header. A listing has them, with the value of the same version.
    return this.#listed(name);
  }

  /** Reads a stored document without its name in the path, and without waiting for a first sync. */
  async #listed(name: string): Promise<Document | undefined> {
    const page = await this.#page<Item>("docs", { prefix: name, values: true, limit: 1, allow_stale: true }).catch((error: unknown) => {
      if (!(error instanceof Refused && error.code === "bad-request")) throw error;
    });
    const item = page?.items[0];
    return item?.name === name && item.value ? { value: item.value, heads: item.heads } : undefined;
  }

  /** Yields the documents under a prefix in order of name, through all pages. */
  async *list(prefix = "", { allowStale, ...options }: ListOptions = {}): AsyncGenerator<Item, void> {
    for await (const page of this.#pages<Item>("docs", { ...options, prefix, allow_stale: allowStale })) yield* page.items;
  }

  /** Writes a document. With the heads that you read as `base`, changes made since then are kept. */
  async put<T>(name: string, value: StorableObject<T>, { base, ...options }: WriteOptions & { base?: string[] } = {}): Promise<Written> {
    const body = encode(value);
    const path = this.#route("docs", name);
    const at = base?.join();
    const revise = async (queuedAt: number): Promise<string> => {
      const read = await this.#readBase({ method: "GET", path, query: { at }, queuedAt }, options.requestId);
      return keepFloats(body, read, this.#transport.randomId());
    };
    const request = { method: "PUT", path, query: { base: at }, body, ...(at && { revise }) };
    const { ifHeads, ifAbsent, ...commitOptions } = options;
    const line = asLine("put", name, { ifHeads, ifAbsent }, base);
    return line ? this.#writeLine(line, request, commitOptions, base) : this.#write(request, options);
  }

  /** Applies a merge patch (RFC 7396), in which null removes a field. */
  async merge<T>(name: string, patch: StorableObject<T>, options: WriteOptions = {}): Promise<Written> {
    const headers = { "Content-Type": "application/merge-patch+json" };
    return this.#write({ method: "PATCH", path: this.#route("docs", name), headers, body: encode(patch) }, options);
  }

  /** Applies a JSON Patch (RFC 6902) atomically. */
  async patch<T>(name: string, steps: StorableObject<T>[], options: WriteOptions = {}): Promise<Written> {
    const headers = { "Content-Type": "application/json-patch+json" };
    const request = { method: "PATCH", path: this.#route("docs", name), headers, body: encode(steps) };
    return this.#write({ ...request, isUnrepeatable: isUnrepeatable({ op: "patch", patch: steps }) }, options);
  }

  /**
   * Replaces one value. Of concurrent writes to a field, the later wins.
   *
   * A scalar is recorded even if the field already has it, so use `merge` in a loop or a watcher. With `always`, any value is.
   *
   * With `wins`, it also beats concurrent ordinary writes that are later.
   */
  async set<T>(
    name: string,
    pointer: string,
    value: Json | (T & Storable<T>),
    { always, wins, ...options }: WriteOptions & { always?: boolean; wins?: boolean } = {},
  ): Promise<Written> {
    return this.#write({ ...this.#operation(name, { op: "set", pointer, value }), query: { always, wins } }, options);
  }

  /** Adds to a counter, and creates it if it is absent. The result has its new `value` on this node. */
  async increment(name: string, pointer: string, by = 1, options: WriteOptions = {}): Promise<Written> {
    const increments = options.ifHeads || options.ifAbsent ? undefined : name;
    return this.#write({ ...this.#operation(name, { op: "increment", pointer, by }), increments }, options);
  }

  /** Deletes a document. */
  async delete(name: string, options: WriteOptions = {}): Promise<Written> {
    const { ifHeads, ifAbsent, ...commitOptions } = options;
    const isStored = hasDotSegment(name) && (await this.#listed(name));
    const request = { method: "DELETE", path: isStored ? "" : this.#route("docs", name) };
    const line = asLine("delete", name, { ifHeads, ifAbsent }) ?? (isStored && { op: "delete", doc: name, if_absent: false });
    return line ? this.#writeLine(line, request, commitOptions) : this.#write(request, options);
  }

  /**
   * Applies each line as a separate write, and returns their results in order. If any fails, the others are applied and `BatchFailed`
   * is thrown. Each request carries at most 256 lines or 512 KiB.
   */
  async batch<T>(lines: Iterable<BatchLine<T>>, options: BatchOptions = {}): Promise<BatchResult[]> {
    const writes = [...lines];
    const results = await this.#order.inTurn(namesIn(writes), prepareBatch(this.#transport, `${this.#path}/batch`, writes, options));
    for (const { name, heads } of results) this.#ownWrites.record(name, heads);
    if (results.some(({ error }) => error)) throw new BatchFailed(results);
    return results;
  }

  /**
   * Stores all of the lines on this node, or none. Other nodes can receive them one by one.
   *
   * The limits are 1,024 documents, each named once, and 8 MiB. A line that fails throws `Refused` with its `line`.
   */
  async transact<T>(lines: Iterable<TransactionLine<T>>, options: CommitOptions = {}): Promise<Transaction> {
    const writes = [...lines];
    const request = { method: "POST", path: `${this.#path}/transactions`, body: encode({ writes }), isUnrepeatable: writes.some(isUnrepeatable) };
    const response = await this.#commit<TransactionResponse>(namesIn(writes), request, options, "CommitOptions");
    const transaction = parseTransaction(response);
    for (const { name, heads } of transaction.results) this.#ownWrites.record(name, heads);
    return requireConfirmed(transaction, response.confirmed);
  }

  /** Returns the open conflicts of a document. An absent document has none. */
  async conflicts(name: string, options: ReadOptions = {}): Promise<Conflict[]> {
    const query = readQuery(options);
    try {
      const { body } = await this.#transport.call<Page<ConflictItem>>({ method: "GET", path: this.#route("conflicts", name), query });
      return body.items.map((item) => parseConflict(name, item, body.wins));
    } catch (error) {
      if (error instanceof Refused && error.code === "unknown-document") return [];
      throw error;
    }
  }

  /** Yields the open conflicts under a prefix, through all pages. */
  async *listConflicts(prefix = "", options: ReadOptions = {}): AsyncGenerator<Conflict, void> {
    for await (const page of this.#pages<ConflictItem & { doc: string }>("conflicts", { ...readQuery(options), prefix })) {
      yield* page.items.map((item) => parseConflict(item.doc, item, page.wins));
    }
  }

  /** Ends a conflict with `value`, or with the value that a read shows. */
  async resolve<T>(name: string, pointer: string, value?: Json | (T & Storable<T>), options: WriteOptions = {}): Promise<Written> {
    return this.#write(this.#operation(name, { op: "resolve", pointer, value }), options);
  }

  /**
   * Waits until other nodes have this node's version of a document, or of the whole space. Only a node that has everything counts.
   * With a token for a prefix, the documents under it stand for the space. A wait that fails throws `Unconfirmed`.
   */
  async confirm(name?: string, options: ConfirmOptions = {}): Promise<Confirmation> {
    return this.#ownWrites.confirm(name, options);
  }

  /** Returns true if the node answers and has caught up with its fleet since it started. */
  async isReady(): Promise<boolean> {
    return isReady(this.#transport);
  }

  /** Reports how old the node's copy of the space is. */
  async freshness(): Promise<Freshness> {
    return readFreshness(this.#transport, this.#path);
  }

  /** Puts an expiring entry once. A TTL of 0 removes it. */
  async putEntry<T>(name: string, value: StorableObject<T>, ttlMs: number): Promise<void> {
    const request = this.#entry(name, value, ttlMs);
    await this.#order.inTurn([name], (queuedAt) => this.#transport.call({ ...request, queuedAt }));
  }

  /** Keeps an expiring entry alive until the registration is closed. */
  async register<T>(name: string, value: StorableObject<T>, ttlMs: number): Promise<Registration> {
    const request = this.#entry(name, value, ttlMs);
    return this.#order.inTurn([name], (queuedAt) => register(this.#transport, { ...request, queuedAt }, ttlMs));
  }

  /**
   * Loads the documents and entries under a prefix into a local copy that stays current until the follower is closed.
   * It shows only states of its node, with whole transactions; see `holdMs` and `isWhole`.
   *
   * With a pattern of spaces, each name starts with its space, as in `site-1/flags/a`, and a second space of that name adds `@` and
   * the start of its ID. The documents of a space that the node leaves are kept.
   *
   * Once it has its first state, the follower reconnects after any error from a proxy. Until then, a 4xx other than 408 and 429 is final.
   */
  async follow(prefix = "", options: FollowOptions = {}): Promise<Follower> {
    return Follower.start(this.#transport, this.#path, prefix, options);
  }

  /**
   * Yields the changes of the documents under a prefix, until the loop ends or `signal` is aborted.
   *
   * Without `since` or `initial`, it starts at the first read, which returns `synced`. A slow or resumed watch gets only each document's
   * latest version. A read throws `Unavailable` if the first connection takes over `retryMs`; later outages have no limit.
   */
  watch(prefix = "", options: WatchOptions = {}): AsyncGenerator<WatchEvent, void> {
    return new Watch(this.#transport, this.#path, prefix, options).events();
  }

  /** The text of a version, or an empty object if the node refuses to show it. The write then reports any fault in the heads. */
  async #readBase(read: Request, requestId?: string): Promise<string> {
    try {
      return (await this.#transport.call(read)).text;
    } catch (error) {
      if (error instanceof Refused) return "{}";
      // The call may repeat a write that was applied, so its error must keep the ID.
      throw error instanceof Unavailable ? new Unavailable(error.message, error.cause, requestId) : error;
    }
  }

  #route(kind: string, name: string): string {
    if (isPromise(name)) throw new TypeError("the name is a promise; await it first");
    return `${this.#path}/${kind}/${inPath(name)}`;
  }

  #operation(name: string, operation: object): Request {
    return { method: "POST", path: this.#route("ops", name), body: encode(operation), isUnrepeatable: isUnrepeatable(operation) };
  }

  #entry(name: string, value: object, ttlMs: number): Request {
    return { method: "PUT", path: this.#route("docs", name), query: { ttl: duration(ttlMs) }, body: encode(value) };
  }

  async #page<T>(kind: string, query: Request["query"]): Promise<Page<T>> {
    return (await this.#transport.call<Page<T>>({ method: "GET", path: `${this.#path}/${kind}`, query })).body;
  }

  async *#pages<T>(kind: string, query: Request["query"]): AsyncGenerator<Page<T>, void> {
    let after: string | undefined;
    do {
      const page: Page<T> = await this.#page(kind, { ...query, after });
      yield page;
      after = page.next;
    } while (after !== undefined);
  }

  async #write(request: WriteRequest, { ifHeads, ifAbsent, ...options }: WriteOptions): Promise<Written> {
    const query = { ...request.query, if_heads: ifHeads?.join() };
    const headers = { ...request.headers, ...(ifAbsent && { "If-None-Match": "*" }) };
    const name = decodeURIComponent(request.path.slice(request.path.lastIndexOf("/") + 1));
    const complete = { ...request, query, headers, isUnrepeatable: Boolean(request.isUnrepeatable || ifHeads || ifAbsent) };
    return this.#written(name, await this.#commit<WriteResponse>([name], complete, options, "WriteOptions"));
  }

  /** Sends the body of a put or delete as a transaction's line, which has its conditions. */
  async #writeLine(line: ConditionalLine, { body, revise }: WriteRequest, options: CommitOptions, base?: string[]): Promise<Written> {
    const request: WriteRequest = { method: "POST", path: `${this.#path}/transactions`, body: encodeLine(line, body), isUnrepeatable: true };
    if (revise) request.revise = async (queuedAt) => encodeLine(line, await revise(queuedAt));
    const response = await this.#commit<TransactionResponse>([line.doc], request, options, "WriteOptions").catch((error: unknown) => {
      throw withoutLine(error);
    });
    return this.#written(line.doc, asWriteResponse(response, line, base));
  }

  #written(name: string, { heads, changed, created = false, conflict = false, confirmed, base, value }: WriteResponse): Written {
    this.#ownWrites.record(name, heads);
    const optional = { ...(base && { base }), ...(value !== undefined && { value }) };
    return requireConfirmed({ heads, changed, created, conflict, confirmed: confirmed?.satisfied, ...optional }, confirmed);
  }

  async #commit<T>(names: string[], { revise, increments, ...request }: WriteRequest, options: CommitOptions, optionsName: string): Promise<T> {
    const { confirm, confirmMs = defaultTimeoutMs(confirm), message, requestId = this.#transport.randomId(), ...rest } = options;
    refuseUnknown(optionsName, rest);
    const confirming = confirm !== undefined;
    const complete = {
      ...request,
      query: { ...request.query, message, confirm, timeout: confirming && duration(confirmMs) },
      headers: { ...request.headers, "Idempotency-Key": requestId },
      waitMs: confirming ? confirmMs : 0,
    };
    const send = async (queuedAt: number): Promise<T> => {
      const body = revise ? await revise(queuedAt) : request.body;
      return (await this.#transport.call<T>({ ...complete, body, queuedAt })).body;
    };
    // The answer to a write with `confirm` can take minutes, and nothing shows earlier that it is stored.
    if (confirming) return this.#order.afterEarlier(names, send);
    return increments ? this.#order.increment(increments, send) : this.#order.inTurn(names, send);
  }
}

function readQuery({ allowStale, ...rest }: ReadOptions): Request["query"] {
  refuseUnknown("ReadOptions", rest);
  return { allow_stale: allowStale };
}

/** A malformed line is left for the node to report. */
const namesIn = (lines: { doc: string }[]): string[] => lines.map((line) => line?.doc);

const duration = (ms: number): string => `${Math.round(ms)}ms`;
