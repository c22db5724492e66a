// What a follower tells its change callback.

import { Refused } from "./errors.js";
import type { JsonObject } from "./json.js";
import type { Applied } from "./local-copy.js";
import type { Transport } from "./transport.js";

/** A new version of a document or entry. The value can equal the previous one, as when a conflict opens. */
export interface Change {
  name: string;
  /** Undefined if it is absent. */
  value?: JsonObject;
  previous?: JsonObject;
  /** True if the document has an open conflict, and undefined if the node could not be asked. */
  conflict?: boolean;
}

/** Makes one request for each document, but none after a failure, because each could take until its timeout. */
export async function describeChanges(transport: Transport, applied: Applied[]): Promise<Change[]> {
  const changes: Change[] = [];
  let isReachable = true;
  for (const { name, value, previous, conflictsPath } of applied) {
    let conflict: boolean | undefined = conflictsPath ? undefined : false;
    if (conflictsPath && isReachable) {
      conflict = await hasConflict(transport, conflictsPath);
      isReachable = conflict !== undefined;
    }
    changes.push({ name, value, previous, conflict });
  }
  return changes;
}

async function hasConflict(transport: Transport, path: string): Promise<boolean | undefined> {
  try {
    return (await transport.attempt<{ items: unknown[] }>({ method: "GET", path })).body.items.length > 0;
  } catch (error) {
    if (error instanceof Refused && (error.code === "unknown-document" || error.code === "joining")) return false;
    transport.onRetry(error as Error);
    return undefined;
  }
}
