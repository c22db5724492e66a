// The installed package against real nodes. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, renameSync, rmSync } from "node:fs";
import http from "node:http";
import { createInterface } from "node:readline";
import { describe, it } from "node:test";
import { Space, Unavailable } from "starling-client";
import { freePort, Node, until } from "../../../tools/release/web/nodes.mjs";
import { forward, QUIET, shop, start, unconfirmed } from "./fixtures.mjs";

const { TEST_CERTIFICATE, TEST_KEY } = process.env;

describe("the client", { concurrency: true, timeout: 300_000 }, () => {
  it("changes a document, and preconditions guard it", async (test) => {
    const { node, address, space } = await shop(test);
    const name = "a b/é?#%+";
    assert.equal(await space.get(name), undefined);
    assert((await space.put(name, { old: 1, tags: [] }, { ifAbsent: true })).created);
    const first = await space.get(name);
    await space.merge(name, { old: null }, { message: "tidy up" });
    await space.patch(name, [{ op: "add", path: "/tags/-", value: "eu" }]);
    assert.equal((await unconfirmed(space.increment(name, "/n", 2, { confirm: 1, confirmMs: 10 }))).value, 2);
    assert.deepEqual((await space.get(name)).value, { tags: ["eu"], n: { $counter: 2 } });
    assert.equal((await space.increment(name, "/n", -2)).value, 0);
    assert.match(node.run("history", name), /tidy up/);
    for (const condition of [{ ifAbsent: true }, { ifHeads: first.heads }]) {
      await assert.rejects(space.put(name, {}, condition), { name: "Refused", code: "precondition-failed" });
    }
    await assert.rejects(space.put(name, {}, { if_heads: first.heads }), TypeError);
    await space.delete(name, { ifHeads: (await space.get(name)).heads });
    assert.equal(await space.get(name), undefined);
    await assert.rejects(new Space(address, "other").get(name), { code: "unknown-space" });

    node.run("put", "large", '{"id": 18446744073709551615}');
    await assert.rejects(space.put("large", (await space.get("large")).value), RangeError);
    await assert.rejects(space.put("large", { id: NaN }), RangeError);
    await assert.rejects(space.put("large", { ids: new Set([1]) }), TypeError);
  });

  it("records a repeated scalar, and a repeated list only with always", async (test) => {
    const { space } = await shop(test);
    await space.put("d", { on: false, list: [1] });
    assert((await space.set("d", "/on", false)).changed);
    assert(!(await space.merge("d", { on: false })).changed);
    assert(!(await space.set("d", "/list", [1])).changed);
    assert((await space.set("d", "/list", [1], { always: true })).changed);
  });

  it("keeps later changes in a write from a base", async (test) => {
    const { space } = await shop(test);
    await space.put("d", { a: 0, b: 0 });
    const base = (await space.get("d")).heads;
    await space.merge("d", { a: 1 });
    assert(!(await space.put("d", { a: 0, b: 2 }, { base })).conflict);
    assert.deepEqual((await space.get("d")).value, { a: 1, b: 2 });
    assert((await space.put("d", { a: 3, b: 0 }, { base })).conflict);
  });

  it("saves again from the returned base", async (test) => {
    const { space } = await shop(test);
    let base = (await space.put("d", { a: 0, b: 0 })).heads;
    for (const n of [1, 2, 3]) {
      await space.merge("d", { a: n });
      ({ base } = await space.put("d", { a: 0, b: n }, { base }));
      assert.deepEqual((await space.get("d")).value, { a: n, b: n });
    }
  });

  it("does not edit a float without a fraction by writing it back", async (test) => {
    const { node, space } = await shop(test);
    node.run("put", "d", '{"price": 10.0, "n": 10, "lines": [{"p": 3.0}, {"p": 3}, {"p": -0.0}], "tags": [1.0], "s": "\\"2.0"}');
    const { value, heads: base } = await space.get("d");
    assert(!(await space.put("d", value, { base })).changed);
    assert(!(await space.put("d", value, { base, ifHeads: base })).changed);
    await space.merge("d", { price: 12.5 });
    assert(!(await space.put("d", { ...value, n: 11, tags: [2, 1] }, { base })).conflict);
    assert.equal((await space.get("d")).value.price, 12.5);
    assert.match(node.run("get", "d", "/tags"), /\[\s*2,\s*1\.0\s*\]/);
  });

  it("lists across pages, and follows a value that is too large for an event", async (test) => {
    const { space } = await shop(test);
    for (const field of "abcde") await space.merge("d/1", { [field]: field.repeat(900_000) });
    await space.put("d/2", { n: 5 });
    await space.putEntry("d/live", { n: 5 }, 3_600_000);
    assert.deepEqual((await Array.fromAsync(space.list("d/", { values: true }))).map(({ value }) => value.n), [undefined, 5]);
    const found = await Array.fromAsync(space.list("d/", { where: "@.n == 5", entries: true }));
    assert.deepEqual(found.map((item) => [item.name, item.ttl_ms]), [["d/2", undefined], ["d/live", 3_600_000]]);
    const follower = await space.follow();
    follower.close();
    assert.deepEqual(Object.keys(follower.get("d/1")), [..."abcde"]);
  });

  it("applies a write once although a proxy loses its responses", async (test) => {
    const { node, space } = await shop(test);
    const faults = ["drop", 502, 503, 504];
    const proxy = http.createServer(async (request, response) => {
      const answer = await forward(request, node, `/${request.url.split("/starling/")[1]}`);
      const fault = faults.shift();
      if (!fault) return answer.pipe(response);
      answer.resume();
      return fault === "drop" ? response.destroy() : response.writeHead(fault).end("<html>");
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    test.after(() => proxy.close());
    const url = `http://127.0.0.1:${proxy.address().port}/starling/`;
    await new Space(url, "shop").increment("d", "/n");
    faults.push(502);
    const error = await new Space(url, "shop", { retryMs: 0 }).increment("d", "/n").catch((error) => error);
    assert(error instanceof Unavailable);
    await space.increment("d", "/n", 1, { requestId: error.requestId });
    assert.deepEqual((await space.get("d")).value, { n: { $counter: 2 } });

    for (const status of [401, 404]) {
      faults.push("drop", status);
      const doubt = await new Space(url, "shop").increment(`d${status}`, "/n").catch((error) => error);
      assert.deepEqual([doubt.name, doubt.cause?.status], ["Unavailable", status]);
      await space.increment(`d${status}`, "/n", 1, { requestId: doubt.requestId });
      assert.deepEqual((await space.get(`d${status}`)).value, { n: { $counter: 1 } });
    }
  });

  it("does not report a document as absent on a joining node", async (test) => {
    const { node, space } = await shop(test);
    await space.put("d", { n: 1 });
    const ticket = node.run("invite");
    node.child.kill("SIGSTOP");
    const [joining, address] = await start(test, "--join", ticket);
    await until("the join is pending", () => joining.run("space", "list").includes("shop"));
    await assert.rejects(new Space(address, "shop", { retryMs: 0 }).get("d"), (error) => error.cause.joining);
    await assert.rejects(new Space(address, "shop", { retryMs: 100 }).follow(), Unavailable);
    node.child.kill("SIGCONT");
    assert.deepEqual((await new Space(address, "shop").get("d")).value, { n: 1 });
  });

  it("reports an absence before a first sync only to a read that allows stale data", async (test) => {
    const node = http.createServer(({ url }, response) => {
      const answer = (status, body) => response.writeHead(status).end(JSON.stringify(body));
      if (!url.includes("allow_stale=true")) return answer(503, { code: "joining", detail: "the space has not synced" });
      return url.includes("/absent?") ? answer(404, { code: "unknown-document", detail: "no such document" }) : answer(200, { items: [] });
    });
    await once(node.listen(0, "127.0.0.1"), "listening");
    test.after(() => node.close());
    const space = new Space(`http://127.0.0.1:${node.address().port}`, "shop", { retryMs: 0 });
    for (const [read, expected] of [
      [(options) => space.get("absent", options), undefined],
      [(options) => space.conflicts("absent", options), []],
      [(options) => Array.fromAsync(space.list("", options)), []],
      [(options) => Array.fromAsync(space.listConflicts("", options)), []],
    ]) {
      await assert.rejects(read(), (error) => error instanceof Unavailable && error.cause.joining);
      assert.deepEqual(await read({ allowStale: true }), expected);
    }
  });

  it("needs the certificate and a valid token for TLS", async (test) => {
    const port = await freePort();
    const { node } = await shop(test, `--http=127.0.0.1:${port}`, `--tls-cert=${TEST_CERTIFICATE}`, `--tls-key=${TEST_KEY}`);
    const connect = (options) => new Space(`https://127.0.0.1:${port}`, "shop", { ...QUIET, ...options });
    const [token, ca] = [`${node.run("token", "create", "till", "--role", "writer")}\n`, readFileSync(TEST_CERTIFICATE)];
    const remote = connect({ token, ca });
    await remote.put("d", { n: 1 });
    await assert.rejects(connect({ token }).get("d"), { code: "DEPTH_ZERO_SELF_SIGNED_CERT" });
    await assert.rejects(connect({ ca }).follow(), { status: 401 });
    const follower = await remote.follow();
    test.after(() => follower.close());
    const snapshots = follower[Symbol.asyncIterator]();
    assert.deepEqual([...(await snapshots.next()).value], [["d", { n: 1 }]]);
    await remote.put("d", { n: true });
    assert.deepEqual([...(await snapshots.next()).value], [["d", { n: true }]]);
    node.run("token", "revoke", "till");
    await assert.rejects(snapshots.next(), { status: 401 });
    assert.throws(() => follower.get("d"), { status: 401 });
  });

  it("keeps its state while the node may be an empty replacement", async (test) => {
    const secret = new Node("secret");
    secret.run("space", "init", "fleet", "--out", secret.directory);
    const flag = `--bootstrap=${secret.directory}/bootstrap`;
    const [hub, address] = await start(test, flag);
    const space = new Space(address, "fleet", QUIET);
    hub.run("dismiss", "not-synced");
    await space.put("s/kept", {});
    const follower = await space.follow("s/");
    test.after(() => follower.close());
    await hub.kill();
    rmSync(hub.directory, { recursive: true });
    await hub.start(flag);
    const empty = await space.follow("s/", { local: true });
    test.after(() => empty.close());
    await space.put("s/new", {});
    await until("a follower without data follows", () => empty.snapshot().has("s/new"));
    assert(follower.snapshot().has("s/kept") && !follower.isCurrent);
    hub.run("dismiss", "not-synced");
    await until("it starts anew", () => [...follower.snapshot().keys()].join() === "s/new");
  });

  it("follows through a restart and a rollback", async (test) => {
    const { node, space } = await shop(test);
    const copy = `${node.directory}-copy`;
    await space.put("s/kept", {});
    await node.kill();
    cpSync(node.directory, copy, { recursive: true, filter: (path) => !path.endsWith(".sock") });
    await node.start();
    await space.put("s/deleted", {});
    await space.putEntry("s/removed", {}, 3_600_000);
    const registration = await space.register("s/live", {}, 3000);
    test.after(() => registration.close());
    const follower = await space.follow("s/");
    test.after(() => follower.close());
    const [seen, names] = [Array.fromAsync(follower), () => [...follower.snapshot().keys()].sort().join(" ")];
    await node.kill();
    await until("the loss is noticed", () => !follower.isCurrent);
    assert.equal(names(), "s/deleted s/kept s/live s/removed");
    await Promise.all([space.put("s/new", {}), node.start()]);
    await space.delete("s/deleted");
    await space.putEntry("s/removed", {}, 0);
    await until("it catches up", () => names() === "s/kept s/live s/new");

    await node.kill();
    rmSync(node.directory, { recursive: true });
    renameSync(copy, node.directory);
    await node.start();
    await until("it starts anew", () => names() === "s/kept s/live");
    follower.close();
    assert((await seen).every((values) => values.has("s/kept")));
    await registration.close();
    assert.equal(await space.get("s/live"), undefined);
  });

  it("runs the examples", async (test) => {
    const { address, space } = await shop(test);
    await space.put("flags/größe", { enabled: true });
    for (const [name, words, expected] of [["flags", [], ["flags/größe"]], ["registry", ["web", "a:80"], ["a:80"]]]) {
      const script = `${import.meta.dirname}/../../../examples/javascript/${name}.mjs`;
      const example = spawn(process.execPath, [script, address, "shop", ...words], { stdio: ["ignore", "pipe", "ignore"] });
      test.after(() => example.kill());
      const [line] = await once(createInterface(example.stdout), "line");
      assert.deepEqual(JSON.parse(line), expected);
    }
  });
});
