// A client for the HTTP API of a Starling node. Start with `Space`.

export { Refused, StarlingError, Unavailable } from "./errors.js";
export type { Follower } from "./follower.js";
export type { Json, JsonObject } from "./json.js";
export { Lab } from "./lab.js";
export type { LabCopy, LabLink, LabNode, LabOptions, LabStatus } from "./lab.js";
export type { Registration } from "./registration.js";
export { Space } from "./space.js";
export type { Document, Item, ListOptions, WriteOptions, Written } from "./space.js";
export type { Options } from "./transport.js";
