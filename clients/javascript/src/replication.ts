// How a node's copy of a space relates to those of the other members.

import { Refused } from "./errors.js";
import type { Transport } from "./transport.js";

export interface Freshness {
  /** Time since the copy was last known to have everything that another member had. Undefined if that is unknown. */
  ageMs?: number;
  /** Undefined if the token may not read the node's status. */
  state?: "confirmed" | "unconfirmed" | "waiting" | "assumed";
  /** The number of other members, and how many of them are connected to the node. */
  others: number;
  connected: number;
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
  const { body } = await transport.call<{ items: Member[] }>({ method: "GET", path: `${path}/members`, query: { gone: "false" } });
  const others = body.items.filter(({ state }) => state !== "self");
  const last = await lastSync(transport, path);
  const ages = [last, ...others.filter((member) => member.in_sync)].flatMap((match) => match?.age_ms ?? []);
  const connected = others.filter((member) => member.connected).length;
  return { ageMs: ages.length > 0 ? Math.min(...ages) : undefined, state: last?.state, others: others.length, connected };
}

export function isReady(transport: Transport): Promise<boolean> {
  const probe = transport.read({ method: "GET", path: "/readyz" });
  return probe.then(() => true).catch(() => false);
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
