// Transactions and rules. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Space } from "starling-client";
import { QUIET, shop, start, startProxy, unconfirmed } from "./fixtures.mjs";

const SALE = [
  { op: "put", doc: "order", value: { sku: "tea" }, if_absent: true },
  { op: "increment", doc: "stock", pointer: "/n", by: -1 },
];

describe("transactions", { concurrency: true, timeout: 300_000 }, () => {
  it("write all lines as one unit", async (test) => {
    const { node, space } = await shop(test);
    const till = await space.put("till", {});
    const done = await space.transact([...SALE, { op: "put", doc: "till", value: {}, if_heads: till.heads }], { message: "tea" });
    const stored = (await Array.fromAsync(space.list())).map(({ name, heads }) => ({ name, heads, changed: name !== "till" }));
    assert.deepEqual([done.results, done.confirmed], [stored, undefined]);
    assert.match(node.run("history", "stock"), /tea/);
    node.run("undo", done.unit, "--yes");
    assert.equal(await space.get("order"), undefined);
  });

  it("write nothing after a failed or misplaced precondition", async (test) => {
    const { space } = await shop(test);
    const stale = (await space.put("till", {})).heads;
    await space.put("till", { open: true });
    const sellIf = (condition) => space.transact([...SALE, { op: "put", doc: "till", value: {}, ...condition }]);
    await assert.rejects(sellIf({ if_heads: stale }), { status: 412, line: 3, rule: undefined });
    await assert.rejects(sellIf({ if_absent: true }), { status: 412, line: 3 });
    await assert.rejects(sellIf({ ifAbsent: true }), { name: "Refused" });
    await assert.rejects(space.transact(SALE, { ifAbsent: true }), TypeError);
    assert.deepEqual((await Array.fromAsync(space.list())).map(({ name }) => name), ["till"]);
  });

  it("name the rule that refuses them", async (test) => {
    const { space } = await shop(test);
    await space.put(".starling-rules", { stock: "@.n >= 0" });
    await assert.rejects(space.transact(SALE), { code: "bad-value", line: 2, rule: "stock" });
    assert.equal(await space.get("order"), undefined);
    await assert.rejects(space.put("stock", { n: -1 }), { line: undefined, rule: "stock" });
  });

  it("count once when they are repeated through a restart", async (test) => {
    const { node, space } = await shop(test);
    const first = await space.transact(SALE, { requestId: "sale" });
    await node.kill();
    const [second] = await Promise.all([space.transact(SALE, { requestId: "sale" }), node.start()]);
    assert.equal(second.unit, first.unit);
    assert.deepEqual((await space.get("stock")).value, { n: { $counter: -1 } });
  });

  it("are confirmed only by a node that has the writes", async (test) => {
    const { node } = await shop(test);
    const [two] = await start(test);
    two.run("join", node.run("invite"));
    const proxy = await startProxy(test, node);
    const space = new Space(proxy.url, "shop", QUIET);
    assert.equal((await space.transact(SALE, { confirm: 1, confirmMs: 60_000 })).confirmed, true);
    await two.kill();
    const sale = await unconfirmed(space.transact(SALE.slice(1), { confirm: 1, confirmMs: 10 }));
    assert.deepEqual(sale.results, [{ name: "stock", heads: (await space.get("stock")).heads, changed: true }]);
    await node.kill();
    proxy.node = await two.start();
    assert.equal((await space.confirm("order", { nodes: 0, timeoutMs: 60_000 })).confirmed, true);
    await unconfirmed(space.confirm("stock", { nodes: 0, timeoutMs: 10 }));
  });
});
