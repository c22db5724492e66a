// Batches, conflicts, confirmations and refused values. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { Blob } from "node:buffer";
import { describe, it } from "node:test";
import { runInNewContext } from "node:vm";
import { BatchFailed, Space, Unconfirmed } from "starling-client";
import { until } from "../../../tools/release/web/nodes.mjs";
import { remoteShop, shop, start, unconfirmed } from "./fixtures.mjs";

describe("writes", { concurrency: true, timeout: 300_000 }, () => {
  it("refuse a name that a proxy could change", async (test) => {
    const { space } = await shop(test);
    for (const name of ["", "a//b", "/a", "a/", "a/../b", "."]) {
      for (const call of [space.get(name), space.delete(name), space.put(name, {})].map((made) => made.catch((error) => error))) {
        assert.match((await call).message, /^bad-document-name: the name/);
      }
    }
    assert((await space.put(".a/..b/50% é?", {})).created);
  });

  it("report each line of a batch", async (test) => {
    const { node, space } = await shop(test);
    await space.put("old", {});
    const lines = [
      { op: "put", doc: "d", value: { a: 1 } },
      { op: "increment", doc: "d", pointer: "/n", by: 2 },
      { op: "put", doc: "bad", value: 1 },
      { op: "delete", doc: "old" },
    ];
    const failure = await space.batch(lines, { message: "stock take" }).catch((error) => error);
    assert(failure instanceof BatchFailed);
    assert.match(failure.message, /^1 of 4 lines failed.*line 3: root-not-object/);
    const { results } = failure;
    const outcomes = results.map(({ name, error }) => `${name} ${error?.code ?? "ok"}`);
    assert.deepEqual(outcomes, ["d ok", "d ok", "bad root-not-object", "old ok"]);
    const found = (await Array.fromAsync(space.list("", { values: true }))).map(({ name, value, heads }) => [name, value, heads]);
    assert.deepEqual(found, [["d", { a: 1, n: { $counter: 2 } }, results[1].heads]]);
    assert.match(node.run("history", "d"), /stock take/);
    assert.deepEqual(await space.batch([]), []);
  });

  it("are stored although unconfirmed, and their error invites no repeat", async (test) => {
    const { space } = await shop(test);
    for (const [name, options] of Object.entries({ plain: {}, conditional: { ifAbsent: true } })) {
      const error = await space.put(name, {}, { confirm: 1, confirmMs: 10, ...options }).catch((error) => error);
      assert(error instanceof Unconfirmed);
      assert.match(error.message, /^the write is stored.*do not repeat it/);
      assert.deepEqual([error.result.heads, error.result.created], [(await space.get(name)).heads, true]);
    }
  });

  it("answer a conditional put or delete like a plain one", async (test) => {
    const { space } = await shop(test);
    const heads = async () => (await space.get("d")).heads;
    const first = await space.put("d", { n: 1 }, { ifHeads: [] });
    assert.deepEqual(first, { heads: await heads(), changed: true, created: true, conflict: false, confirmed: undefined });
    assert(!(await space.put("d", { n: 1 }, { ifHeads: first.heads })).changed);
    const second = await space.put("d", { n: 2 }, { base: first.heads, ifHeads: first.heads });
    assert.deepEqual([second.created, second.conflict, second.base], [false, false, await heads()]);
    await space.put("d", { n: 1, m: 1 }, { base: first.heads, ifHeads: second.heads });
    assert.deepEqual((await space.get("d")).value, { n: 2, m: 1 });
    await assert.rejects(space.delete("d", { ifHeads: first.heads }), { code: "precondition-failed", line: undefined, message: /^(?!.*line)/ });
    await assert.rejects(space.delete("d", { ifHeads: first.heads, confrim: 1 }), TypeError);
    await assert.rejects(space.put("d", undefined, { ifHeads: await heads() }));
    assert(!(await space.delete("d", { ifHeads: await heads() })).created);
  });

  it("count a batch of several requests once when it is repeated after a restart", async (test) => {
    const { node, space } = await shop(test);
    const lines = Array.from({ length: 300 }, (_, n) => ({ op: "increment", doc: `d/${n % 20}`, pointer: "/n", by: 1 }));
    await space.batch(lines.slice(0, 270), { requestId: "sales" });
    await node.kill();
    await node.start();
    assert.deepEqual((await space.batch(lines, { requestId: "sales" })).map(({ error }) => error), Array(300).fill(undefined));
    assert.deepEqual((await Array.fromAsync(space.list("", { values: true }))).map(({ value }) => value.n.$counter), Array(20).fill(15));
  });

  it("beat a concurrent put with wins, and are marked", async (test) => {
    const { space } = await shop(test);
    const base = (await space.put("d", { a: 0, b: 0 })).heads;
    await space.set("d", "/b", 1, { wins: true });
    await space.batch([{ op: "set", doc: "d", pointer: "/a", value: 1 }], { wins: true });
    await space.put("d", { a: 2, b: 2 }, { base });
    const conflicts = await space.conflicts("d");
    const sides = conflicts.map(({ values }) => values.map(({ value, wins }) => [value, wins]));
    assert.deepEqual(sides, Array(2).fill([[1, true], [2, undefined]]));
    assert.deepEqual(await Array.fromAsync(space.listConflicts()), conflicts);
  });

  it("list conflicts until they are resolved", async (test) => {
    const { space } = await shop(test);
    const base = (await space.put("d", { a: 0, b: 0 })).heads;
    await space.put("d", { a: 1, b: 1 });
    await space.put("d", { a: 2, b: 2 }, { base });
    const conflicts = await space.conflicts("d");
    const shown = (await space.get("d")).value;
    const sides = conflicts.map(({ name, pointer, values }) => [name, pointer, values.map(({ value }) => value).sort()]);
    assert.deepEqual(sides, [["d", "/a", [1, 2]], ["d", "/b", [1, 2]]]);
    assert.equal(conflicts[0].values[0].value, shown.a);
    assert.deepEqual(await Array.fromAsync(space.listConflicts()), conflicts);
    await space.resolve("d", "/a");
    await space.resolve("d", "/b", null);
    assert.deepEqual((await space.get("d")).value, { a: shown.a, b: null });
    assert.deepEqual([await space.conflicts("d"), await space.conflicts("absent")], [[], []]);
  });

  it("refuse promises and bytes", async (test) => {
    const { space } = await shop(test);
    const base = (await space.put("d", { port: 80 })).heads;
    const promise = Promise.resolve({ port: 81 });
    for (const value of [promise, { then() {} }, new Uint8Array([1]), Buffer.from("a"), new ArrayBuffer(1), new Blob(["a"])]) {
      await assert.rejects(space.put("d", value), TypeError);
      await assert.rejects(space.put("d", { list: [value] }, { base }), TypeError);
      await assert.rejects(space.set("d", "/port", value), TypeError);
      await assert.rejects(space.batch([{ op: "delete", doc: "d" }, { op: "put", doc: "e", value }]), TypeError);
    }
    await assert.rejects(space.put(Promise.resolve("d"), {}), TypeError);
    await space.merge("d", { at: new Date(0), absent: undefined, method() {}, list: [undefined], then: "later" });
    assert.deepEqual((await space.get("d")).value, { port: 80, at: "1970-01-01T00:00:00.000Z", list: [null], then: "later" });
  });

  it("refuse values that would be stored as null or as an empty object", async (test) => {
    const { space } = await shop(test);
    for (const value of [new Date(NaN), new Map([["a", 1]]).keys(), runInNewContext("new Set([1])")]) {
      const lines = [{ op: "put", doc: "d", value: { value } }];
      await assert.rejects(space.merge("d", { value }), TypeError);
      await assert.rejects(space.batch(lines), TypeError);
      await assert.rejects(space.transact(lines), TypeError);
    }
  });

  it("report confirmation and freshness by another node", async (test) => {
    const { node, space, url } = await remoteShop(test);
    assert.deepEqual(await space.freshness(), { ageMs: undefined, state: "unconfirmed", others: 0, connected: 0 });
    const [two, address] = await start(test);
    two.run("join", node.run("invite"));
    await space.increment("d", "/n");
    assert.deepEqual(await space.confirm("d", { nodes: 1, timeoutMs: 60_000 }), { confirmed: true, holders: [two.name], missing: [] });
    const joined = new Space(address, "shop");
    await until("the copy is confirmed", async () => (await joined.freshness()).state === "confirmed");
    assert.equal(typeof (await joined.freshness()).ageMs, "number");

    const narrow = new Space(url, "shop", { token: node.run("token", "create", "till") });
    await until("a heartbeat matches", async () => (await narrow.freshness()).ageMs !== undefined);
    const { state, others, connected } = await narrow.freshness();
    assert.deepEqual([state, others, connected], [undefined, 1, 1]);

    two.child.kill("SIGSTOP");
    await space.delete("d");
    for (const nodes of [1, "all"]) {
      assert.deepEqual(await unconfirmed(space.confirm(undefined, { nodes, timeoutMs: 10 })), { confirmed: false, holders: [], missing: [two.name] });
    }
  });
});
