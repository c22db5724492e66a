// Confirmations of several writes. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { json } from "node:stream/consumers";
import { describe, it } from "node:test";
import { Space } from "starling-client";
import { remoteShop, start, unconfirmed } from "./fixtures.mjs";

const SALE = [{ op: "put", doc: "sales/order", value: { sku: "tea" } }, { op: "delete", doc: "sales/0" }];
/** One document more than a wait takes. */
const IMPORT = Array.from({ length: 257 }, (_, n) => ({ op: "put", doc: `sales/${n}`, value: {} }));

/** A node whose members confirm the space, the first 256 documents of `IMPORT` and its last in the order of `holders`. The first answers. */
async function startMockNode(test, holders) {
  const members = (keys) => [...keys].map((key) => ({ key, name: key }));
  const server = http.createServer(async (request, response) => {
    const { docs = [], writes, nodes } = await json(request);
    const answer = (body) => response.end(JSON.stringify(body));
    if (writes) return answer({ results: writes.map((line) => ({ ...line, heads: ["0"] })) });
    const keys = holders[[0, 256, 1].indexOf(docs.length)].slice(0, nodes);
    const missing = members("abc").filter(({ key }) => !keys.includes(key));
    answer({ satisfied: keys.length === nodes, holders: members(keys), missing, not_waited_for: [], position: "0" });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

describe("confirmations", { concurrency: true, timeout: 300_000 }, () => {
  it("count only members with every part", async (test) => {
    for (const [holders, expected] of [
      [["abc", "ab", "ac"], { confirmed: false, holders: [], missing: ["b", "c"] }],
      [["abc", "abc", "acb"], { confirmed: true, holders: ["b"], missing: ["c"] }],
      [["abc", "cba", "cba"], { confirmed: true, holders: ["b"], missing: ["c"] }],
      [["ab", "cd", "cd"], { confirmed: false, holders: [], missing: ["b", "c", "d"] }],
    ]) {
      const space = new Space(await startMockNode(test, holders), "shop");
      await space.transact(IMPORT);
      const wait = space.confirm(undefined, { nodes: 1 });
      assert.deepEqual(await (expected.confirmed ? wait : unconfirmed(wait)), expected, holders.join());
    }
  });

  it("without a count are for the reachable members, and need one of them", async (test) => {
    const [a, b, c] = [..."abc"].map((key) => ({ key, name: key }));
    const answer = { satisfied: true, holders: [a, b], missing: [], not_waited_for: [c] };
    const asked = [];
    const server = http.createServer(async (request, response) => {
      asked.push((await json(request)).nodes);
      response.end(JSON.stringify(answer));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    test.after(() => server.close());
    const space = new Space(`http://127.0.0.1:${server.address().port}`, "shop");
    assert.deepEqual(await space.confirm(undefined, { nodes: "reachable" }), { confirmed: true, holders: ["b"], missing: ["c"] });
    Object.assign(answer, { holders: [a], not_waited_for: [b, c] });
    assert.deepEqual(await unconfirmed(space.confirm(undefined, { nodes: "reachable" })), { confirmed: false, holders: [], missing: ["b", "c"] });
    // For "all", the node leaves out only members that will not return.
    assert((await space.confirm(undefined, { nodes: "all" })).confirmed);
    Object.assign(answer, { satisfied: false, problem: { detail: "an edit is overdue", hint: "readmit it" } });
    await assert.rejects(space.confirm(undefined, { nodes: "all" }), { name: "Unconfirmed", message: /an edit is overdue; readmit it/ });
    assert.deepEqual(asked, ["reachable", "reachable", "all", "all"]);
  });

  it("cover the documents of a prefix token", async (test) => {
    const { node, space, url } = await remoteShop(test);
    const [two] = await start(test);
    two.run("join", node.run("invite"));
    const till = new Space(url, "shop", { token: node.run("token", "create", "till", "--role=writer", "--prefix=sales/") });
    await assert.rejects(till.confirm(undefined, { nodes: 1 }), { code: "not-allowed" });
    await till.batch(Array.from({ length: 260 }, (_, n) => ({ op: "put", doc: `sales/${n}`, value: {} })));
    assert.equal((await till.transact(SALE, { confirm: 1, confirmMs: 60_000 })).confirmed, true);
    assert.deepEqual(await till.confirm(undefined, { nodes: 1, timeoutMs: 60_000 }), { confirmed: true, holders: [two.name], missing: [] });
    await two.kill();
    await space.put("sales/other", {});
    const result = await unconfirmed(till.confirm(undefined, { nodes: 1, timeoutMs: 10 }));
    assert.deepEqual(result, { confirmed: false, holders: [], missing: [two.name] });
  });
});
