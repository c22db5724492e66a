// A node with the space `shop` for each test, and a proxy that fails on request.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { pipeline } from "node:stream";
import { Space, Unconfirmed } from "starling-client";
import { freePort, Node } from "../../../tools/release/web/nodes.mjs";

export const QUIET = { onRetry() {} };
let started = 0;

export async function start(test, ...flags) {
  const node = await new Node(`node-${started++}`).start(...flags);
  test.after(() => node.kill());
  return [node, `unix:${node.directory}/api.sock`];
}

export async function shop(test, ...flags) {
  const [node, address] = await start(test, ...flags);
  node.run("space", "create", "shop");
  return { node, address, space: new Space(address, "shop", QUIET) };
}

/** Like `shop`, with a `url` that requires a token. */
export async function remoteShop(test) {
  const host = `127.0.0.1:${await freePort()}`;
  return { ...(await shop(test, `--http=${host}`)), url: `http://${host}` };
}

export async function follow(test, space, options) {
  const follower = await space.follow("", options);
  test.after(() => follower.close());
  return follower;
}

/** Expects a call to throw `Unconfirmed`, and returns the result that the error carries. */
export async function unconfirmed(call) {
  const error = await call.then(() => assert.fail("the call was confirmed"), (error) => error);
  if (!(error instanceof Unconfirmed)) throw error;
  assert.equal(error.result.confirmed, false);
  return error.result;
}

/** Passes a request on, and returns the answer. */
export function forward(request, node, path = request.url) {
  const headers = { ...request.headers, host: "localhost" };
  const upstream = http.request({ socketPath: `${node.directory}/api.sock`, method: request.method, path, headers });
  return new Promise((resolve, reject) => request.pipe(upstream).on("response", resolve).on("error", reject));
}

/** Relays requests to a node. While its `status` is set, it answers new ones with that error. `open` counts those in progress. */
export async function startProxy(test, node) {
  const server = http.createServer((request, response) => {
    if (proxy.status) return response.writeHead(proxy.status).end("<html>");
    proxy.open++;
    response.on("close", () => proxy.open--);
    const relay = (answer) => pipeline(answer, response.writeHead(answer.statusCode, answer.headers), () => {});
    forward(request, proxy.node).then(relay, () => response.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close());
  const proxy = { url: `http://127.0.0.1:${server.address().port}`, node, status: undefined, open: 0 };
  return proxy;
}
