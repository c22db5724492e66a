// Requests from Node.js, over a Unix socket, TCP or TLS.

import { randomUUID } from "node:crypto";
import http from "node:http";
import https from "node:https";
import { urlToHttpOptions } from "node:url";
import { connectionLost, unsent } from "./errors.js";
import { type Exchange, FIRST_CONNECT_MAX_MS, parseUrl, type Platform, SILENCE_MAX_MS } from "./platform.js";

/** Time after which a name's next address is tried (RFC 8305, section 5). It grows with the limit for connecting. */
const FIRST_ADDRESS_MAX_MS = 250;

export const nodePlatform: Platform = {
  open(node, ca) {
    if (/^unix:./.test(node)) return exchange({ socketPath: node.slice("unix:".length) }, "");
    const url = parseUrl(node, "use unix:PATH, http://HOST:PORT or https://HOST:PORT");
    return exchange({ ...urlToHttpOptions(url), ca: ca && Buffer.from(ca) }, url.pathname.replace(/\/$/, ""));
  },
  randomId: () => randomUUID(),
};

function exchange(options: https.RequestOptions, root: string): Exchange {
  const protocol = options.protocol === "https:" ? https : http;
  return async ({ method, target, headers, body, silenceMaxMs, connectMaxMs, signal }) => {
    const growth = (connectMaxMs ?? SILENCE_MAX_MS) / FIRST_CONNECT_MAX_MS;
    const connection = { ...options, autoSelectFamilyAttemptTimeout: growth * FIRST_ADDRESS_MAX_MS };
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      const request = protocol.request({ ...connection, method, path: root + target, headers, signal, timeout: silenceMaxMs }, resolve);
      const isConnecting = superviseConnecting(request, connectMaxMs);
      request.on("timeout", () => request.destroy(connectionLost("the node does not answer")));
      request.on("error", (error) => reject(isConnecting() ? unsent(error) : error)).end(body);
    });
    return { status: response.statusCode ?? 0, headers: response.headers, body: response.setEncoding("utf8") };
  };
}

/**
 * Fails a request that has no connection in time, including the TLS handshake.
 * Returns a function that is true until there is one. None of the request has been sent by then.
 */
function superviseConnecting(request: http.ClientRequest, connectMaxMs?: number): () => boolean {
  let isConnecting = false;
  request.once("socket", (socket) => {
    if (!socket.connecting) return;
    isConnecting = true;
    const fail = () => request.destroy(Object.assign(new Error("the connection attempt timed out"), { code: "ETIMEDOUT" }));
    const timer = connectMaxMs ? setTimeout(fail, connectMaxMs) : undefined;
    socket.once("encrypted" in socket ? "secureConnect" : "connect", () => {
      isConnecting = false;
      clearTimeout(timer);
    });
    request.once("close", () => clearTimeout(timer));
  });
  return () => isConnecting;
}
