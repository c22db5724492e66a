// Waits until other nodes have a client's writes. Behind a load balancer, a wait can reach a node that lacks the write, so
// each wait names the heads that it confirms. Where that takes several waits, only the members that are in every answer count.

import { Refused, Unconfirmed } from "./errors.js";
import { encode } from "./json.js";
import { refuseUnknown } from "./options.js";
import type { Written } from "./space.js";
import type { Transaction } from "./transaction.js";
import type { Request, Transport } from "./transport.js";

/** Limits on the writes that are remembered. Older heads may have been pruned. */
const WRITES_MAX = 10_000;
const WRITE_AGE_MAX_MS = 24 * 3600 * 1000;
/** Documents in one wait. With the longest names, they still fit into a request. */
const WAIT_DOCUMENTS_MAX = 256;

/** A number of other nodes, every member, or every member that is not away. */
export type Nodes = number | "all" | "reachable";

export interface ConfirmOptions {
  /** Default: 1. "reachable" fails if every other member is away. */
  nodes?: Nodes;
  /** Default: 5 s, or 20 s for "all" and "reachable". */
  timeoutMs?: number;
  /** Heads that the document must include. Default: those of this object's last write to it. */
  heads?: string[];
}

export interface Confirmation {
  /** False only in the result of an `Unconfirmed`. */
  confirmed: boolean;
  /** The names of the other members that have the data, and of those that are not known to have it. */
  holders: string[];
  missing: string[];
}

/** What the responses to a wait and to a write with `confirm` share. */
export interface ConfirmedResponse extends Record<"holders" | "missing" | "not_waited_for", { key: string; name: string }[]> {
  satisfied: boolean;
  problem?: { detail: string; hint?: string };
}

type ListDocuments = () => AsyncIterable<{ name: string; heads: string[] }>;

interface Write {
  name: string;
  heads: string[];
  /** The keys of the nodes that are known to have it. */
  holders: string[];
}

/** Returns a write's result, or throws `Unconfirmed` if its `confirm` failed. */
export function requireConfirmed<Result extends Written | Transaction>(result: Result, confirmed?: ConfirmedResponse): Result {
  if (!confirmed || confirmed.satisfied) return result;
  const why = shortfall(confirmed.missing.map(({ name }) => name), confirmed.problem);
  throw new Unconfirmed(`the write is stored on this node, so do not repeat it, but ${why}`, result);
}

function shortfall(missing: string[], problem: ConfirmedResponse["problem"]): string {
  if (problem) return `the confirmation failed: ${problem.detail}${problem.hint ? `; ${problem.hint}` : ""}`;
  const names = missing.length > 0 ? ` (missing: ${missing.join(", ")})` : "";
  return `too few other nodes confirmed in time${names}; call \`confirm\` to wait again`;
}

const isCount = (nodes: Nodes): nodes is number => nodes !== "all" && nodes !== "reachable";

/** Hundreds of leaves need more than a few seconds. */
export const defaultTimeoutMs = (nodes: Nodes = 1): number => (isCount(nodes) ? 5000 : 20_000);

/** The nodes that are in every answer of one confirmation. */
class Tally {
  readonly #nodes: Nodes;
  /** By key. The first is the node that answered first, which is not one of the others. */
  readonly #names = new Map<string, string>();
  #common: string[] | undefined;
  #isSatisfied = true;
  #problem: ConfirmedResponse["problem"];

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Returns the holders' keys. While other members answer than in the earlier waits, it asks for one more. */
  async ask(wait: (nodes: Nodes) => Promise<ConfirmedResponse>, writes: Write[] = []): Promise<string[]> {
    let asked = this.#nodes;
    while (this.#isSatisfied) {
      const answer = await wait(asked);
      for (const { key, name } of [...answer.holders, ...answer.missing, ...answer.not_waited_for]) this.#names.set(key, name);
      const keys = answer.holders.map(({ key }) => key);
      const common = keys.filter((key) => this.#common?.includes(key) ?? true);
      this.#isSatisfied = answer.satisfied;
      this.#problem = answer.problem;
      if (!answer.satisfied || !isCount(this.#nodes) || common.length > this.#nodes) {
        this.#common = common;
        for (const write of answer.satisfied ? writes : []) write.holders = [...new Set([...write.holders, ...keys])];
        return keys;
      }
      asked = keys.length;
    }
    this.#common = [];
    return [];
  }

  /** Throws `Unconfirmed` unless enough nodes have everything. */
  result(): Confirmation {
    const others = [...this.#names].slice(1);
    const holders = others.filter(([key]) => this.#common?.includes(key)).map(([, name]) => name);
    const missing = others.filter(([key]) => !this.#common?.includes(key)).map(([, name]) => name);
    // The route's "reachable" is satisfied when every other member is away.
    const isAlone = this.#nodes === "reachable" && missing.length > 0 && holders.length === 0;
    const confirmation = { confirmed: this.#isSatisfied && !isAlone, holders, missing };
    if (!confirmation.confirmed) throw new Unconfirmed(shortfall(missing, this.#problem), confirmation);
    return confirmation;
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
    const { nodes = 1, timeoutMs = defaultTimeoutMs(nodes), heads, ...rest } = options;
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
    await tally.ask(async (nodes) => (await this.#transport.call<ConfirmedResponse>(this.#request({ docs }, nodes, timeoutMs))).body, writes);
  }

  #forgetOld(): void {
    for (const [name, { at }] of this.#writes) {
      if (this.#writes.size <= WRITES_MAX && Date.now() - at < WRITE_AGE_MAX_MS) return;
      this.#writes.delete(name);
    }
  }

  #request(subject: object, nodes: Nodes, timeoutMs: number): Request {
    // The route counts this node, and lists it first.
    const body = encode({ ...subject, nodes: isCount(nodes) ? Number(nodes) + 1 : nodes, timeout_ms: Math.round(timeoutMs) });
    return { method: "POST", path: `${this.#path}/wait`, body, waitMs: timeoutMs };
  }

  async #wait(doc: string | undefined, heads: string[] | undefined, nodes: Nodes, timeoutMs: number): Promise<ConfirmedResponse> {
    const request = { ...this.#request({ doc }, nodes, timeoutMs), query: { heads: heads?.join() || undefined } };
    return (await this.#transport.call<ConfirmedResponse>(request)).body;
  }
}
