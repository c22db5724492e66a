// A client for the HTTP API of a Starling node. Start with `Space`.

export { Lab } from "./lab.js";
export type { LabCopy, LabLink, LabNode, LabOptions, LabStatus } from "./lab.js";
export { Space } from "./node-space.js";
export * from "./portable.js";
