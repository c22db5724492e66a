// Many calls at once through one `Space`. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, it } from "node:test";
import { promisify } from "node:util";
import { Space } from "starling-client";
import { until } from "../../../tools/release/web/nodes.mjs";
import { remoteShop, shop, start } from "./fixtures.mjs";

describe("concurrent calls", { concurrency: true, timeout: 300_000 }, () => {
  it("write in order although the first needs a retry", async (test) => {
    const { node, space, url } = await remoteShop(test);
    const valid = node.run("token", "create", "till", "--role", "writer");
    const expired = [];
    const remote = new Space(url, "shop", { token: () => expired.pop() ?? valid });
    const value = { n: 1 };
    const writes = {
      put: (doc) => remote.put(doc, value),
      increments: (doc) => Promise.all([remote.increment(doc, "/count"), remote.increment(doc, "/count")]),
      revision: (doc, base) => remote.put(doc, value, { base }),
      batch: (doc) => remote.batch([{ op: "put", doc, value }, { op: "put", doc, value }]),
      transaction: (doc) => remote.transact([{ op: "put", doc: "other", value }, { op: "put", doc, value }]),
    };
    for (const [doc, write] of Object.entries(writes)) {
      const { heads } = await space.put(doc, { n: 0 });
      expired.push("expired");
      await Promise.all([write(doc, heads), assert.rejects(remote.put(doc, {}, { ifAbsent: true })), remote.delete(doc)]);
      assert.equal(await space.get(doc), undefined, doc);
    }
    expired.push("expired");
    await Promise.all([remote.putEntry("entry", value, 3_600_000), remote.putEntry("entry", value, 0)]);
    assert.equal(await space.get("entry"), undefined);
  });

  it("write a value as it was at the call", async (test) => {
    const { space } = await shop(test);
    const base = (await space.put("d", { n: 0 })).heads;
    const value = { n: 1 };
    const writes = [space.put("d", value, { base }), space.batch([{ op: "put", doc: "e", value }])];
    value.n = 2;
    await Promise.all(writes);
    assert.deepEqual((await Array.fromAsync(space.list("", { values: true }))).map((item) => item.value.n), [1, 1]);
  });

  it("queue when they outnumber the process's files", async (test) => {
    const { address } = await shop(test);
    const program = `
      import { Space } from "starling-client";
      const space = new Space(process.argv[1], "shop", { retryMs: 0 });
      await Promise.all(Array.from({ length: 600 }, () => space.get("d")));`;
    const limited = ["-c", 'ulimit -n 256 && exec "$@"', "sh", process.execPath, "--input-type=module", "-e", program, address];
    await promisify(execFile)("sh", limited, { cwd: import.meta.dirname });
  });

  it("pass writes that wait for confirmation", async (test) => {
    const { node, space, url } = await remoteShop(test);
    const remote = new Space(url, "shop", { token: node.run("token", "create", "till", "--role", "writer"), retryMs: 0 });
    const [two] = await start(test);
    two.run("join", node.run("invite"));
    two.child.kill("SIGSTOP");
    const waits = Promise.all(Array.from({ length: 150 }, () => remote.increment("d", "/n", 1, { confirm: 1, confirmMs: 600_000 })));
    await until("the waits fill their slots", async () => (await space.get("d"))?.value.n.$counter >= 64);
    await remote.set("d", "/passed", true);
    two.child.kill("SIGCONT");
    assert((await waits).every(({ confirmed }) => confirmed));
  });

  it("fail together in an outage, and keep their request IDs", async (test) => {
    const { node, address, space } = await shop(test);
    const base = (await space.put("d", {})).heads;
    await node.kill();
    const token = test.mock.fn(() => "");
    const client = new Space(address, "shop", { token, retryMs: 0 });
    const fails = (requestId, options) => assert.rejects(client.put("d", {}, { requestId, ...options }), { name: "Unavailable", requestId });
    await Promise.all([fails("a"), fails("b", { base }), fails("c")]);
    assert.equal(token.mock.callCount(), 1);
    await node.start();
    await client.delete("d");
  });
});
