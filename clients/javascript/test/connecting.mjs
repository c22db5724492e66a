// Connection attempts that get no answer, and credentials in the wrong place. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import https from "node:https";
import net from "node:net";
import process from "node:process";
import { describe, it } from "node:test";
import { setImmediate } from "node:timers";
import { inspect } from "node:util";
import { Space } from "starling-client";
import { follow, QUIET, shop, startProxy } from "./fixtures.mjs";

const RETRIES = { ...QUIET, retryMs: 600_000 };

/** Records the timers of 5 s to 45 s in `limits`. They fire only when `expire` is called. */
function holdTimers(test) {
  const { setTimeout, clearTimeout } = globalThis;
  const limits = [];
  const pending = new Set();
  test.mock.method(globalThis, "setTimeout", (fire, ms) => {
    if (!(ms >= 5000 && ms <= 45_000)) return setTimeout(fire, ms);
    limits.push(ms);
    pending.add(fire);
    return fire;
  });
  test.mock.method(globalThis, "clearTimeout", (timer) => pending.delete(timer) || clearTimeout(timer));
  return { limits, expire: () => pending.forEach((fire) => fire()) };
}

/** A node behind a name with these addresses. The first `unanswered` attempts hang until their limit. */
async function namedShop(test, { unanswered = 0, addresses = ["127.0.0.1"] }) {
  const proxy = await startProxy(test, (await shop(test)).node);
  const { limits, expire } = holdTimers(test);
  const found = addresses.map((address) => ({ address, family: 4 }));
  test.mock.method(dns, "lookup", (_name, _options, answer) => setImmediate(unanswered-- > 0 ? expire : () => answer(null, found)));
  return { url: proxy.url.replace("127.0.0.1", "localhost"), limits };
}

describe("connecting", { timeout: 300_000 }, () => {
  it("has a limit that grows after each timeout", async (test) => {
    const { url, limits } = await namedShop(test, { unanswered: 4 });
    await new Space(url, "shop", RETRIES).put("doc", {});
    assert.deepEqual(limits, [5000, 10_000, 20_000, 40_000, 45_000]);
  });

  it("is limited for a follower", async (test) => {
    const { url, limits } = await namedShop(test, { unanswered: 1 });
    await follow(test, new Space(url, "shop", RETRIES));
    assert.deepEqual(limits, [5000, 10_000]);
  });

  it("tries the next address, and has no shorter limit if the call cannot retry", async (test) => {
    const { url, limits } = await namedShop(test, { addresses: ["127.0.0.2", "127.0.0.1"] });
    await new Space(url, "shop", { retryMs: 0 }).put("doc", {});
    assert.deepEqual(limits, []);
  });

  it("includes the TLS handshake, but not the wait for an answer", async (test) => {
    const { limits, expire } = holdTimers(test);
    const cert = readFileSync(process.env.TEST_CERTIFICATE);
    const node = https.createServer({ cert, key: readFileSync(process.env.TEST_KEY) }, (_request, response) => {
      expire();
      response.setHeader("Connection", "close").end('{"heads": []}');
    });
    const balancer = net.createServer((socket) => {
      if (limits.length > 1) node.emit("connection", socket);
      else socket.once("data", expire);
    });
    await once(balancer.listen(0, "127.0.0.1"), "listening");
    test.after(() => balancer.close());
    await new Space(`https://127.0.0.1:${balancer.address().port}`, "shop", { ...RETRIES, ca: cert }).put("doc", {});
    assert.deepEqual(limits, [5000, 10_000]);
  });
});

describe("credentials", () => {
  async function failure(node, token) {
    const get = async () => new Space(node, "shop", { ...QUIET, token, retryMs: 0 }).get("doc");
    return inspect(await get().then(assert.fail, (error) => error), { depth: null });
  }

  it("keeps the password of a URL out of errors", async () => {
    for (const start of ["http://app:", "https://app:a/", "app:", "http://[app:", "http://127.0.0.1:1/"]) {
      assert.doesNotMatch(await failure(`${start}hunter2@127.0.0.1:1`), /hunter2/);
    }
  });

  it("keeps a token that was given as a path out of errors", async (test) => {
    const { node } = await shop(test);
    const read = (path) => failure(`unix:${node.directory}/api.sock`, () => readFileSync(path, "utf8"));
    const token = node.run("token", "create", "web").trim();
    assert(!(await read(token)).includes(token));
    assert.match(await read("mistyped.token"), /mistyped\.token/);
  });
});
