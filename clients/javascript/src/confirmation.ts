// Waits until other nodes have a client's writes. Behind a load balancer, a wait can reach a node that lacks the write, so
// each wait names the heads that it confirms. Where that takes several waits, only the members that are in every answer count.

import { Refused } from "./errors.js";
import { encode } from "./json.js";
import { refuseUnknown } from "./options.js";
import type { Request, Transport } from "./transport.js";

export const CONFIRM_DEFAULT_MS = 5000;
/** Limits on the writes that are remembered. Older heads may have been pruned. */
const WRITES_MAX = 10_000;
const WRITE_AGE_MAX_MS = 24 * 3600 * 1000;
/** Documents in one wait. With the longest names, they still fit into a request. */
const WAIT_DOCUMENTS_MAX = 256;

export interface ConfirmOptions {
  /** The number of other nodes. Default: 1. */
  nodes?: number | "all";
  /** Default: 5 s. */
  timeoutMs?: number;
  /** Heads that the document must include. Default: those of this object's last write to it. */
  heads?: string[];
}

export interface Confirmation {
  confirmed: boolean;
  /** The names of the other members that have the data, and of those that are not known to have it. */
  holders: string[];
  missing: string[];
}

type Nodes = number | "all";
type Waited = Record<"holders" | "missing" | "not_waited_for", { key: string; name: string }[]> & { satisfied: boolean };
type ListDocuments = () => AsyncIterable<{ name: string; heads: string[] }>;

interface Write {
  name: string;
  heads: string[];
  /** The keys of the nodes that are known to have it. */
  holders: string[];
}

/** The nodes that are in every answer of one confirmation. */
class Tally {
  readonly #nodes: Nodes;
  /** By key. The first is the node that answered first, which is not one of the others. */
  readonly #names = new Map<string, string>();
  #common: string[] | undefined;
  #isSatisfied = true;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Returns the holders' keys. While other members answer than in the earlier waits, it asks for one more. */
  async ask(wait: (nodes: Nodes) => Promise<Waited>, writes: Write[] = []): Promise<string[]> {
    let asked = this.#nodes;
    while (this.#isSatisfied) {
      const answer = await wait(asked);
      for (const { key, name } of [...answer.holders, ...answer.missing, ...answer.not_waited_for]) this.#names.set(key, name);
      const keys = answer.holders.map(({ key }) => key);
      const common = keys.filter((key) => this.#common?.includes(key) ?? true);
      this.#isSatisfied = answer.satisfied;
      if (!answer.satisfied || this.#nodes === "all" || common.length > this.#nodes) {
        this.#common = common;
        for (const write of answer.satisfied ? writes : []) write.holders = [...new Set([...write.holders, ...keys])];
        return keys;
      }
      asked = keys.length;
    }
    this.#common = [];
    return [];
  }

  result(): Confirmation {
    const others = [...this.#names].slice(1);
    const holders = others.filter(([key]) => this.#common?.includes(key)).map(([, name]) => name);
    const missing = others.filter(([key]) => !this.#common?.includes(key)).map(([, name]) => name);
    // The route's "all" is satisfied when every other member is away.
    const isAlone = this.#nodes === "all" && missing.length > 0 && holders.length === 0;
    return { confirmed: this.#isSatisfied && !isAlone, holders, missing };
  }
}

export class OwnWrites {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #listDocuments: ListDocuments;
  /** Oldest first. */
  readonly #writes = new Map<string, Write & { at: number }>();

  constructor(transport: Transport, path: string, listDocuments: ListDocuments) {
    this.#transport = transport;
    this.#path = path;
    this.#listDocuments = listDocuments;
  }

  record(name: string | undefined, heads: string[]): void {
    // A socket always leads to the node that made the write.
    if (!name || heads.length === 0 || this.#transport.isSocket) return;
    this.#writes.delete(name);
    this.#writes.set(name, { name, heads: [...heads], holders: [], at: Date.now() });
    this.#forgetOld();
  }

  async confirm(doc: string | undefined, options: ConfirmOptions): Promise<Confirmation> {
    const { nodes = 1, timeoutMs = CONFIRM_DEFAULT_MS, heads, ...rest } = options;
    refuseUnknown("ConfirmOptions", rest);
    this.#forgetOld();
    const tally = new Tally(nodes);
    if (doc == null && !heads?.length) {
      const pending = await this.#confirmSpace(tally, timeoutMs);
      while (pending.length > 0) await this.#confirmWrites(tally, pending.splice(0, WAIT_DOCUMENTS_MAX), timeoutMs);
    } else {
      await tally.ask((asked) => this.#wait(doc, heads ?? this.#writes.get(doc ?? "")?.heads, asked, timeoutMs));
    }
    return tally.result();
  }

  /** Waits for the whole space, and returns the writes that its holders may still lack. */
  async #confirmSpace(tally: Tally, timeoutMs: number): Promise<Write[]> {
    const writes = new Map<string, Write>(this.#writes);
    const earlier = Array.from(writes.values(), ({ holders }) => holders);
    try {
      const [node] = await tally.ask((nodes) => this.#wait(undefined, undefined, nodes, timeoutMs));
      return [...writes.values()].filter((_, index) => !earlier[index]?.some((key) => key === node));
    } catch (error) {
      if (!(error instanceof Refused && error.code === "not-allowed")) throw error;
      // For a token with a prefix, the documents that it can list stand for the space.
      for await (const { name, heads } of this.#listDocuments()) if (!writes.has(name)) writes.set(name, { name, heads, holders: [] });
      if (writes.size === 0) throw error;
      return [...writes.values()];
    }
  }

  async #confirmWrites(tally: Tally, writes: Write[], timeoutMs: number): Promise<void> {
    const docs = writes.map(({ name, heads }) => ({ doc: name, heads }));
    await tally.ask(async (nodes) => (await this.#transport.call<Waited>(this.#request({ docs }, nodes, timeoutMs))).body, writes);
  }

  #forgetOld(): void {
    for (const [name, { at }] of this.#writes) {
      if (this.#writes.size <= WRITES_MAX && Date.now() - at < WRITE_AGE_MAX_MS) return;
      this.#writes.delete(name);
    }
  }

  #request(subject: object, nodes: Nodes, timeoutMs: number): Request {
    // The route counts this node, and lists it first.
    const body = encode({ ...subject, nodes: nodes === "all" ? nodes : Number(nodes) + 1, timeout_ms: Math.round(timeoutMs) });
    return { method: "POST", path: `${this.#path}/wait`, body, waitMs: timeoutMs };
  }

  async #wait(doc: string | undefined, heads: string[] | undefined, nodes: Nodes, timeoutMs: number): Promise<Waited> {
    const request = { ...this.#request({ doc }, nodes, timeoutMs), query: { heads: heads?.join() || undefined } };
    return (await this.#transport.call<Waited>(request)).body;
  }
}
