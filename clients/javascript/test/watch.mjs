// Watches through resumptions, aborts, restarts and proxies. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Space } from "starling-client";
import { Space as FetchSpace } from "starling-client/browser";
import { until } from "../../../tools/release/web/nodes.mjs";
import { QUIET, remoteShop, shop, startProxy } from "./fixtures.mjs";

const read = async (watch) => (await watch.next()).value;
const summary = (events) => events.map(({ kind, name }) => (name ? `${kind} ${name}` : kind));

function open(test, space, prefix, options) {
  const ended = new AbortController();
  test.after(() => ended.abort());
  return space.watch(prefix, { signal: ended.signal, ...options });
}

async function begin(test, space, options) {
  const watch = open(test, space, "", options);
  assert.equal((await read(watch)).kind, "synced");
  return watch;
}

async function untilSynced(watch) {
  const events = [];
  for await (const event of watch) {
    if (event.kind === "synced") return events;
    events.push(event);
  }
}

describe("a watch", { concurrency: true, timeout: 300_000 }, () => {
  it("reports the spaces, heads, values and deletions of a pattern", async (test) => {
    const { node, address } = await shop(test);
    node.run("space", "create", "site-1");
    const site = new Space(address, "site-1");
    await site.put("other", {});
    const { heads } = await site.put("records/a", { n: 1 });
    const watch = open(test, new Space(address, "site-*", QUIET), "records/", { initial: true });
    const old = await read(watch);
    assert.deepEqual([old.spaceName, old.name, old.heads, old.value], ["site-1", "records/a", heads, { n: 1 }]);
    assert.equal((await read(watch)).kind, "synced");
    await new Space(address, old.space).delete(old.name, { ifHeads: old.heads });
    assert.deepEqual(summary([await read(watch)]), ["deleted records/a"]);
  });

  it("skips nothing when it resumes inside a transaction", async (test) => {
    const { space } = await shop(test);
    const watch = await begin(test, space);
    await space.transact(["a", "b", "c"].map((doc) => ({ op: "put", doc, value: {} })));
    for (const rest of ["a,b,c", "a,b,c", ""]) {
      const events = await untilSynced(space.watch("", { since: (await read(watch)).position }));
      assert.equal(events.map(({ name }) => name).sort().join(), rest);
    }
  });

  it("resets to the existing documents after an invalid position", async (test) => {
    const [{ space }, other] = await Promise.all([shop(test), shop(test)]);
    const { position } = await read(open(test, other.space));
    await space.put("d", {});
    const events = await untilSynced(space.watch("", { since: position }));
    assert.deepEqual([summary(events), events[0].position], [["reset", "changed d"], position]);
  });

  it("reads a value that its event omits", async (test) => {
    const { space } = await shop(test);
    const text = "\x01".repeat(150_000);
    for (let n = 0; n < 5; n++) await space.merge("large", { [n]: text });
    const [{ value }] = await untilSynced(space.watch("", { initial: true }));
    assert.deepEqual(Object.values(value).map((field) => field === text), Array(5).fill(true));
  });

  it("throws final errors", async (test) => {
    const { node, space, address, url } = await remoteShop(test);
    assert.throws(() => space.watch("", { sinse: "" }), TypeError);
    await assert.rejects(read(new Space(`${address}.absent`, "shop", { retryMs: 0 }).watch()), { name: "Unavailable" });
    await assert.rejects(read(space.watch("", { since: "nonsense" })), { code: "bad-position" });
    const watch = await begin(test, new Space(url, "shop", { ...QUIET, token: node.run("token", "create", "web") }));
    node.run("token", "revoke", "web");
    await assert.rejects(read(watch), { status: 401 });
  });

  for (const [platform, Client] of [["Node.js", Space], ["fetch", FetchSpace]]) {
    it(`outlasts a restart and the errors of a proxy, with ${platform}`, async (test) => {
      const { node, space } = await shop(test);
      const proxy = await startProxy(test, node);
      let status;
      const remote = new Client(proxy.url, "shop", { retryMs: 0, onRetry: (error) => (status = error.status) });
      const watch = await begin(test, remote);
      proxy.status = 404;
      await assert.rejects(read(remote.watch()), { name: "Refused", status: 404 });
      const pending = read(watch);
      await node.kill();
      for (proxy.status of [404, 429, 500]) await until("it is refused", () => status === proxy.status);
      await node.start();
      await space.put("d", {});
      proxy.status = undefined;
      assert.deepEqual(summary([await pending, await read(watch)]), ["changed d", "synced"]);
    });

    it(`disconnects when its loop ends or its signal is aborted, with ${platform}`, async (test) => {
      const { node } = await shop(test);
      const proxy = await startProxy(test, node);
      const remote = new Client(proxy.url, "shop", QUIET);
      await untilSynced(remote.watch());
      await until("the loop's connection ends", () => proxy.open === 0);
      const ended = new AbortController();
      const rest = Array.fromAsync(await begin(test, remote, { signal: ended.signal }));
      assert.equal(proxy.open, 1);
      ended.abort();
      assert.deepEqual(await rest, []);
      await until("the signal's connection ends", () => proxy.open === 0);
    });
  }
});
