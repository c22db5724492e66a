// The exports that Node.js and browsers share.

export type { BatchLine, BatchOptions, BatchResult } from "./batch.js";
export type { Change } from "./changes.js";
export type { Conflict, ConflictValue } from "./conflicts.js";
export { BatchFailed, Refused, StarlingError, Unavailable, Unconfirmed, Waiting } from "./errors.js";
export type { Follower, FollowOptions } from "./follower.js";
export type { Json, JsonObject, Storable, StorableObject } from "./json.js";
export type { Registration } from "./registration.js";
export type { Confirmation, ConfirmOptions, Nodes } from "./confirmation.js";
export type { Freshness } from "./replication.js";
export type { CommitOptions, Document, Item, ListOptions, ReadOptions, WriteOptions, Written } from "./space.js";
export type { Transaction, TransactionLine, TransactionResult } from "./transaction.js";
export type { Options } from "./transport.js";
export type { WatchEvent, WatchOptions } from "./watch.js";
