// The package in a browser. Nothing that this file imports may import a module of Node.js.

import { fetchPlatform } from "./platform-fetch.js";
import { SpaceClient } from "./space.js";
import { type Options, Transport } from "./transport.js";

export * from "./portable.js";

/** One space on one node. An error response throws `Refused`, and a node that stays unreachable `Unavailable`. */
export class Space extends SpaceClient {
  /** `node` is `http://HOST:PORT` or `https://HOST:PORT`. */
  constructor(node: string, name: string, options: Omit<Options, "ca"> = {}) {
    super(new Transport(fetchPlatform, node, options), name);
  }
}
