// Followers through proxies, new tokens and waiting nodes. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Space, Unavailable, Waiting } from "starling-client";
import { Space as FetchSpace } from "starling-client/browser";
import { until } from "../../../tools/release/web/nodes.mjs";
import { follow, QUIET, remoteShop, shop, start, startProxy, unconfirmed } from "./fixtures.mjs";

const values = (follower) => Object.fromEntries(follower.snapshot());

describe("a follower", { concurrency: true, timeout: 300_000 }, () => {
  it("does not go back, and nothing is confirmed, on a node that is behind", async (test) => {
    const { node, space } = await shop(test);
    for (const name of ["changed", "deleted", "other"]) await space.put(name, { n: 0 });
    const [backup] = await start(test);
    backup.run("join", "--wait", node.run("invite"));
    backup.run("sql", "", "select 1");
    const { key } = JSON.parse(node.run("id", "--output=json"));
    backup.run("peers", "block", key);
    const proxy = await startProxy(test, node);
    const remote = new Space(proxy.url, "shop", QUIET);
    const follower = await follow(test, remote);
    for (const name of ["changed", "new"]) await remote.put(name, { n: 1 });
    await remote.delete("deleted");
    await follower.catchUp();
    backup.run("put", "other", '{"n": 2}');
    proxy.node = backup;
    await node.kill();
    await until("other documents flow", () => follower.get("other").n === 2);
    const expected = { changed: { n: 1 }, new: { n: 1 }, other: { n: 2 } };
    assert.deepEqual([values(follower), follower.isCurrent], [expected, false]);
    assert.deepEqual([await remote.isReady(), await space.isReady()], [true, false]);
    for (const name of ["changed", undefined]) await unconfirmed(remote.confirm(name, { nodes: 0, timeoutMs: 0 }));
    backup.run("peers", "unblock", key);
    await node.start();
    await until("it is current", () => follower.isCurrent);
    assert.deepEqual(values(follower), expected);
    assert.equal((await remote.confirm("deleted", { nodes: 1, timeoutMs: 60_000 })).confirmed, true);
  });

  for (const [platform, Client] of [["Node.js", Space], ["fetch", FetchSpace]]) {
    it(`outlasts the errors of a proxy, with ${platform}`, async (test) => {
      const { node, space } = await shop(test);
      const proxy = await startProxy(test, node);
      const remote = new Client(proxy.url, "shop", QUIET);
      await remote.put("old", {});
      const follower = await follow(test, remote);
      proxy.status = 404;
      await assert.rejects(remote.follow(), { name: "Refused", status: 404 });
      await node.kill();
      for (proxy.status of [404, 429, 500]) {
        await until("it is refused", () => follower.reason?.status === proxy.status);
        assert.deepEqual([values(follower), follower.isCurrent], [{ old: {} }, false]);
      }
      await node.start();
      await space.delete("old");
      await space.increment("new", "/n", 3);
      proxy.status = undefined;
      await follower.catchUp();
      assert.deepEqual([values(follower), follower.isCurrent], [{ new: { n: { $counter: 3 } } }, true]);
    });

    it(`waits for the caller's own writes in catchUp, with ${platform}`, async (test) => {
      const { node, url } = await remoteShop(test);
      const space = new Client(url, "shop", { ...QUIET, token: node.run("token", "create", "till", "--role", "writer") });
      const follower = await follow(test, space, { where: "@.on == true" });
      for (let n = 0; n < 20; n++) {
        const value = { on: n % 3 > 0, n: Math.floor(n / 2) };
        await space.put("d", value);
        await follower.catchUp();
        assert.deepEqual([follower.get("d"), follower.isCurrent], [value.on ? value : undefined, true]);
      }
      follower.close();
      assert.equal(follower.isCurrent, false);
      await assert.rejects(follower.catchUp(), Unavailable);
    });
  }

  it("continues with a renewed token", async (test) => {
    const { node, space, url } = await remoteShop(test);
    let token = node.run("token", "create", "first");
    const remote = new Space(url, "shop", { ...QUIET, token: async () => token });
    const follower = await follow(test, remote);
    node.run("token", "revoke", "first");
    await until("it is refused", () => follower.reason?.status === 401);
    await space.put("d", { n: 1 });
    assert.deepEqual([values(follower), follower.isCurrent], [{}, false]);
    token = node.run("token", "create", "second");
    await follower.catchUp();
    assert.deepEqual([follower.get("d"), (await remote.get("d")).value], [{ n: 1 }, { n: 1 }]);
  });

  it("keeps the spaces of a pattern apart", async (test) => {
    const [node, address] = await start(test);
    const [first, second, pattern] = ["shop-1", "shop-2", "shop-*"].map((name) => new Space(address, name, QUIET));
    node.run("space", "create", "shop-1");
    await first.put("sale", { cents: 100 });
    const follower = await follow(test, pattern);
    node.run("space", "create", "shop-2");
    await second.put("sale", { cents: 250 });
    await second.putEntry("till", {}, 3_600_000);
    await follower.catchUp();
    const rest = { "shop-2/sale": { cents: 250 }, "shop-2/till": {} };
    assert.deepEqual(values(follower), { "shop-1/sale": { cents: 100 }, ...rest });
    await first.delete("sale");
    await follower.catchUp();
    assert.deepEqual(values(follower), rest);
  });

  it("starts from the local state while a space is joining", async (test) => {
    const { node, space } = await shop(test);
    await space.put("d", { n: 1 });
    const ticket = node.run("invite");
    node.child.kill("SIGSTOP");
    const [joining, address] = await start(test, "--join", ticket);
    await until("the join is pending", () => joining.run("space", "list").includes("shop"));
    const follower = await follow(test, new Space(address, "shop", QUIET), { local: true });
    assert(follower.reason instanceof Waiting);
    assert.deepEqual([values(follower), follower.isCurrent, follower.reason.spaces], [{}, false, ["shop"]]);
    node.child.kill("SIGCONT");
    await until("it is current", () => follower.isCurrent);
    assert.deepEqual(values(follower), { d: { n: 1 } });
  });

  it("gives a callback names, previous values and conflicts", async (test) => {
    const { node, space } = await shop(test);
    const logged = test.mock.method(console, "error", () => {});
    const calls = [];
    function onChange(changes) {
      calls.push(changes);
      throw new Error("the follower must outlast this");
    }
    async function expect(value, previous, conflict) {
      await until("the callback runs", () => calls.length > 0);
      assert.deepEqual(calls.shift(), [{ name: "d", value, previous, conflict }]);
    }
    const base = (await space.put("d", { a: 0 })).heads;
    await follow(test, space, { onChange });
    await space.put("d", { a: 1 });
    await expect({ a: 1 }, { a: 0 }, false);
    await space.put("d", { a: 2 }, { base });
    const shown = (await space.get("d")).value;
    await expect(shown, { a: 1 }, true);
    await space.resolve("d", "/a");
    await expect(shown, shown, false);
    await node.kill();
    await node.start();
    await space.delete("d");
    await expect(undefined, shown, false);
    assert.equal(logged.mock.calls[0].arguments[0], "onChange failed:");
  });

  it("shows only whole transactions", async (test) => {
    const { space } = await shop(test);
    const totals = new Set();
    const follower = await follow(test, space, { onChange: () => totals.add(Object.values(values(follower)).reduce((sum, { n }) => sum + n, 0)) });
    for (let n = 1; n <= 50; n++) await space.transact([["a", n], ["b", -n]].map(([doc, n]) => ({ op: "put", doc, value: { n } })));
    await until("it has the last", () => follower.get("b")?.n === -50 && totals.size > 0);
    assert.deepEqual([...totals], [0]);
  });

  it("outlasts its retry time in a hold, and then marks the state", async (test) => {
    const { node, space } = await shop(test);
    // The first part uses up the quota, which keeps the second out.
    const [other, address] = await start(test, "--space-quota=64KiB");
    other.run("join", "--wait", node.run("invite"));
    await space.transact(["a", "b"].map((doc) => ({ op: "put", doc, value: { text: "x".repeat(70_000) } })));
    await until("a part arrives", () => other.run("ls"));
    const follower = await follow(test, new Space(address, "shop", { ...QUIET, retryMs: 5000 }), { holdMs: 10_000, local: true });
    assert.deepEqual([follower.snapshot().size, follower.isWhole], [1, false]);
    await other.kill();
    await other.start();
    await until("the rest arrives", () => follower.isWhole);
    assert.equal(follower.snapshot().size, 2);
  });

  it("warns of a misspelt option", async (test) => {
    const { space } = await shop(test);
    const warned = test.mock.method(console, "warn", () => {});
    await follow(test, space, { were: "@.on == true" });
    assert.match(warned.mock.calls[0].arguments[0], /unknown option "were"/);
  });
});
