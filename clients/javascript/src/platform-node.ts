// Requests from Node.js, over a Unix socket, TCP or TLS.

import { randomUUID } from "node:crypto";
import http from "node:http";
import https from "node:https";
import { urlToHttpOptions } from "node:url";
import { connectionLost } from "./errors.js";
import type { Exchange, Platform } from "./platform.js";

export const nodePlatform: Platform = {
  open(node, ca) {
    if (/^unix:./.test(node)) return exchange({ socketPath: node.slice("unix:".length) }, "");
    if (!/^https?:\/\/./.test(node)) {
      throw new TypeError(`invalid node address "${node}": use unix:PATH, http://HOST:PORT or https://HOST:PORT`);
    }
    const url = new URL(node);
    return exchange({ ...urlToHttpOptions(url), ca: ca && Buffer.from(ca) }, url.pathname.replace(/\/$/, ""));
  },
  randomId: () => randomUUID(),
};

function exchange(options: https.RequestOptions, root: string): Exchange {
  const protocol = options.protocol === "https:" ? https : http;
  return async ({ method, target, headers, body, silenceMaxMs, signal }) => {
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      const request = protocol.request({ ...options, method, path: root + target, headers, signal, timeout: silenceMaxMs }, resolve);
      request.on("timeout", () => request.destroy(connectionLost("the node does not answer")));
      request.on("error", reject).end(body);
    });
    return { status: response.statusCode ?? 0, headers: response.headers, body: response.setEncoding("utf8") };
  };
}
