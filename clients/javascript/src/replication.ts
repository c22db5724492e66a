// How a node's copy of a space relates to those of the other members.

import { Refused } from "./errors.js";
import { encode } from "./json.js";
import { refuseUnknown } from "./options.js";
import type { Transport } from "./transport.js";

export const CONFIRM_DEFAULT_MS = 5000;

export interface Freshness {
  /** Time since the copy was last known to have everything that another member had. Undefined if that is unknown. */
  ageMs?: number;
  /** Undefined if the token may not read the node's status. */
  state?: "confirmed" | "unconfirmed" | "waiting" | "assumed";
  /** The number of other members, and how many of them are connected to the node. */
  others: number;
  connected: number;
}

export interface ConfirmOptions {
  /** The number of other nodes. Default: 1. */
  nodes?: number | "all";
  /** Default: 5 s. */
  timeoutMs?: number;
}

export interface Confirmation {
  confirmed: boolean;
  /** The names of the other members that have the data, and of those that are not known to have it. */
  holders: string[];
  missing: string[];
}

interface Member {
  state: string;
  connected?: boolean;
  in_sync?: boolean;
  age_ms?: number;
}

interface LastSync {
  space: string;
  state: Freshness["state"];
  age_ms?: number;
}

export async function readFreshness(transport: Transport, path: string): Promise<Freshness> {
  const { body } = await transport.call<{ items: Member[] }>({ method: "GET", path: `${path}/members` });
  const others = body.items.filter(({ state }) => state !== "self");
  const last = await lastSync(transport, path);
  const ages = [last, ...others.filter((member) => member.in_sync)].flatMap((match) => match?.age_ms ?? []);
  const connected = others.filter((member) => member.connected).length;
  return { ageMs: ages.length > 0 ? Math.min(...ages) : undefined, state: last?.state, others: others.length, connected };
}

export async function awaitConfirmation(transport: Transport, path: string, doc: string | undefined, options: ConfirmOptions): Promise<Confirmation> {
  const { nodes = 1, timeoutMs = CONFIRM_DEFAULT_MS, ...rest } = options;
  refuseUnknown("ConfirmOptions", rest);
  // The route counts this node, and lists it first.
  const wait = encode({ doc, nodes: nodes === "all" ? nodes : Number(nodes) + 1, timeout_ms: Math.round(timeoutMs) });
  type Waited = Record<"holders" | "missing" | "not_waited_for", { name: string }[]> & { satisfied: boolean };
  const { body } = await transport.call<Waited>({ method: "POST", path: `${path}/wait`, body: wait, waitMs: timeoutMs });
  const holders = body.holders.slice(1).map(({ name }) => name);
  const missing = [...body.missing, ...body.not_waited_for].map(({ name }) => name);
  // The route's "all" is satisfied when every other member is away.
  const isAlone = nodes === "all" && missing.length > 0 && holders.length === 0;
  return { confirmed: body.satisfied && !isAlone, holders, missing };
}

async function lastSync(transport: Transport, path: string): Promise<LastSync | undefined> {
  const { id } = (await transport.call<{ id: string }>({ method: "GET", path })).body;
  try {
    const { body } = await transport.call<{ freshness?: LastSync[] }>({ method: "GET", path: "/v1/status" });
    return body.freshness?.find(({ space }) => space === id);
  } catch (error) {
    if (error instanceof Refused && error.status === 403) return undefined;
    throw error;
  }
}
