// A space for Node.js.

import { nodePlatform } from "./platform-node.js";
import { SpaceClient } from "./space.js";
import { type Options, Transport } from "./transport.js";

/** One space on one node. An error response throws `Refused`, and a node that stays unreachable `Unavailable`. */
export class Space extends SpaceClient {
  /** `node` is `unix:PATH`, `http://HOST:PORT` or `https://HOST:PORT`. */
  constructor(node: string, name: string, options: Options = {}) {
    super(new Transport(nodePlatform, node, options), name);
  }
}
