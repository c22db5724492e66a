// Waits until other nodes have a client's writes. Behind a load balancer, a wait can reach a node that lacks the write, so
// each wait names the heads that it confirms.

import { Refused } from "./errors.js";
import { encode } from "./json.js";
import { refuseUnknown } from "./options.js";
import type { Request, Transport } from "./transport.js";

export const CONFIRM_DEFAULT_MS = 5000;
/** Limits on the writes that are remembered. Older heads may have been pruned. */
const WRITES_MAX = 10_000;
const WRITE_AGE_MAX_MS = 24 * 3600 * 1000;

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
type Waited = Record<"holders" | "missing" | "not_waited_for", { key: string; name: string }[]> & { satisfied: boolean; position?: string };

export class OwnWrites {
  readonly #transport: Transport;
  readonly #path: string;
  /** Oldest first. */
  readonly #writes = new Map<string, { heads: string[]; at: number; confirmedBy?: Nodes }>();

  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  record(name: string | undefined, heads: string[]): void {
    // A socket always leads to the node that made the write.
    if (!name || heads.length === 0 || this.#transport.isSocket) return;
    this.#writes.delete(name);
    this.#writes.set(name, { heads: [...heads], at: Date.now() });
    this.#forgetOld();
  }

  async confirm(doc: string | undefined, options: ConfirmOptions): Promise<Confirmation> {
    const { nodes = 1, timeoutMs = CONFIRM_DEFAULT_MS, heads, ...rest } = options;
    refuseUnknown("ConfirmOptions", rest);
    this.#forgetOld();
    if (doc) return this.#wait(doc, heads ?? this.#writes.get(doc)?.heads, nodes, timeoutMs);
    const open = [...this.#writes].filter(([, write]) => write.confirmedBy !== nodes);
    const whole = await this.#wait(doc, heads, nodes, timeoutMs);
    for (const [name, write] of whole.confirmed ? open : []) {
      const one = await this.#wait(name, write.heads, nodes, timeoutMs);
      if (!one.confirmed) return one;
      write.confirmedBy = nodes;
    }
    return whole;
  }

  #forgetOld(): void {
    for (const [name, { at }] of this.#writes) {
      if (this.#writes.size <= WRITES_MAX && Date.now() - at < WRITE_AGE_MAX_MS) return;
      this.#writes.delete(name);
    }
  }

  async #wait(doc: string | undefined, heads: string[] | undefined, nodes: Nodes, timeoutMs: number): Promise<Confirmation> {
    // The route counts this node, and lists it first.
    const body = encode({ doc, nodes: nodes === "all" ? nodes : Number(nodes) + 1, timeout_ms: Math.round(timeoutMs) });
    const request = { method: "POST", path: `${this.#path}/wait`, query: { heads: heads?.join() || undefined }, body, waitMs: timeoutMs };
    const first = (await this.#transport.call<Waited>(request)).body;
    const answer = doc && heads?.length && first.satisfied && !first.position ? await this.#waitOnOlderNode(doc, request, first) : first;
    if (!answer) return { confirmed: false, holders: [], missing: [] };
    const holders = answer.holders.slice(1).map(({ name }) => name);
    const missing = [...answer.missing, ...answer.not_waited_for].map(({ name }) => name);
    // The route's "all" is satisfied when every other member is away.
    const isAlone = nodes === "all" && missing.length > 0 && holders.length === 0;
    return { confirmed: answer.satisfied && !isAlone, holders, missing };
  }

  /** Before 0.5.0, a wait ignores the heads. This reads them, between waits that show whether one node answers. */
  async #waitOnOlderNode(doc: string, wait: Request, first: Waited): Promise<Waited | undefined> {
    const second = (await this.#transport.call<Waited>({ ...wait, body: encode({ doc, nodes: 1, timeout_ms: 0 }) })).body;
    try {
      await this.#transport.call({ method: "GET", path: `${this.#path}/docs/${encodeURIComponent(doc)}`, query: { at: wait.query?.heads } });
    } catch (error) {
      if (error instanceof Refused && (error.code === "unknown-heads" || error.code === "unknown-document")) return undefined;
      throw error;
    }
    const last = (await this.#transport.call<Waited>(wait)).body;
    const isOneNode = [first, second].every(({ holders }) => holders[0]?.key === last.holders[0]?.key);
    return isOneNode || last.position ? last : undefined;
  }
}
