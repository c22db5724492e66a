// Retries through a balancer, whose next attempt may reach another node. `clients/check.sh` runs this.

import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import http from "node:http";
import { describe, it } from "node:test";
import { setImmediate } from "node:timers";
import { Space } from "starling-client";
import { until } from "../../../tools/release/web/nodes.mjs";
import { follow, forward, shop, startProxy } from "./fixtures.mjs";

const SEED = { n: { $counter: 0 }, list: [1, 2, 3], text: { $text: "ab" }, flag: 0 };
const SET = { op: "set", pointer: "/flag", value: 1 };
const INCREMENT = { op: "increment", pointer: "/n", by: 1 };

const batch = (...lines) => (space, doc) => space.batch(lines.map((line) => ({ ...line, doc })));
const patch = (step) => (space, doc) => space.patch(doc, [step, { op: "replace", path: "/flag", value: 1 }]);

const UNREPEATABLE = {
  increment: (space, doc) => space.increment(doc, "/n"),
  append: (space, doc) => space.set(doc, "/list/-", 4),
  if_heads: (space, doc, ifHeads) => space.set(doc, "/flag", 1, { ifHeads }),
  if_absent: (space, doc) => space.put(doc, {}, { ifAbsent: true }),
  "put if_heads": (space, doc, ifHeads) => space.put(doc, { flag: 1 }, { ifHeads }),
  "delete if_heads": (space, doc, ifHeads) => space.delete(doc, { ifHeads }),
  "patch test": patch({ op: "test", path: "/flag", value: 0 }),
  "patch add": patch({ op: "add", path: "/list/0", value: 0 }),
  "patch remove": patch({ op: "remove", path: "/list/0" }),
  "batch insert": batch(SET, { op: "insert", pointer: "/list/0", value: 0 }),
  "batch splice": batch({ op: "splice", pointer: "/text", at: 0, insert: "c" }),
  "batch remove": batch({ op: "remove", pointer: "/list/0" }),
  "transaction increment": (space, doc) => space.transact([{ ...INCREMENT, doc }]),
  "transaction if_heads": (space, doc, if_heads) => space.transact([{ ...SET, doc, if_heads }]),
};
const REPEATABLE = {
  put: (space, doc) => space.put(doc, { flag: 1 }),
  merge: (space, doc) => space.merge(doc, { flag: 1 }),
  set: (space, doc) => space.set(doc, "/list/0", 9),
  delete: (space, doc) => space.delete(doc),
  patch: patch({ op: "add", path: "/new", value: 1 }),
  batch: batch(SET, { op: "remove", pointer: "/list" }),
  transaction: (space, doc) => space.transact([{ ...SET, doc }]),
};
/** The first node applies the write before these failures. */
const APPLIED = ["lost", 502, 524];
const CONNECTING = ["ETIMEDOUT", "EHOSTUNREACH"];
const CASES = [...APPLIED, 429, "busy", "joining", ...CONNECTING, "token"].flatMap((failure) =>
  ["same", "other"].flatMap((where) => [false, undefined].map((atMostOnce) => ({ failure, where, atMostOnce }))),
);

const value = async (space, doc) => (await space.get(doc))?.value;

/** Two nodes that do not replicate, so that each one's copy shows what it applied, and a balancer with a host name for each client. */
async function balanced(test) {
  const shops = { same: await shop(test), other: await shop(test) };
  const plans = new Map();
  const server = http.createServer(async (request, response) => {
    const { failures, where, retryAfter, methods } = plans.get(request.headers.host.split(":")[0]);
    methods.push(request.method);
    const failure = failures.shift();
    const problem = JSON.stringify({ code: failure, detail: failure });
    if (failure === 429) return response.writeHead(429, { "Retry-After": retryAfter }).end();
    if (["busy", "joining", "internal"].includes(failure)) return response.writeHead(failure === "internal" ? 500 : 503).end(problem);
    const answer = await forward(request, shops[failure ? "same" : where].node);
    if (!failure) return answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    await once(answer.resume(), "end");
    return failure === "lost" ? response.destroy() : response.writeHead(failure).end("<html>");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close());
  test.mock.method(dns, "lookup", (name, _options, answer) => {
    const { failures } = plans.get(name);
    const error = CONNECTING.includes(failures[0]) ? Object.assign(new Error("no connection"), { code: failures.shift() }) : null;
    setImmediate(answer, error, [{ address: "127.0.0.1", family: 4 }]);
  });

  /** Returns a client whose first attempts fail in these ways, and whose later ones reach the node `where`. */
  function connect(failures, { where = "same", retryAfter = "0", ...options } = {}) {
    const host = `client-${plans.size}.localhost`;
    const methods = [];
    plans.set(host, { failures, where, retryAfter, methods });
    const token = () => (failures[0] === "token" ? Promise.reject(new Error(failures.shift())) : "");
    return { space: new Space(`http://${host}:${server.address().port}`, "shop", { token, ...options }), methods };
  }
  return { same: shops.same.space, other: shops.other.space, connect };
}

describe("a retry", { timeout: 300_000 }, () => {
  it("is right for each write, after each failure, on each node", async (test) => {
    const { connect, ...spaces } = await balanced(test);
    const warn = test.mock.method(console, "warn");
    for (const [kind, write] of Object.entries({ ...UNREPEATABLE, ...REPEATABLE })) {
      const seed = kind === "if_absent" ? undefined : SEED;
      const plant = async (where, doc) => seed && (await spaces[where].put(doc, seed)).heads;
      await write(spaces.same, kind, await plant("same", kind));
      const appliedOnce = await value(spaces.same, kind);
      const check = async ({ failure, where, atMostOnce }) => {
        const doc = `${kind}/${failure}/${where}/${atMostOnce}`;
        const heads = { same: await plant("same", doc), other: await plant("other", doc) };
        const isApplied = APPLIED.includes(failure);
        const isUnknown = ["lost", 502].includes(failure) && where === "other" && kind in UNREPEATABLE;
        let expected = isUnknown && kind.includes("if_heads") ? 412 : "ok";
        if (failure === 524 || (isUnknown && atMostOnce !== false)) expected = "Unavailable";
        const { space, methods } = connect([failure], { where, atMostOnce });
        const outcome = await write(space, doc, heads[isApplied ? "same" : where]).then(
          () => "ok",
          (error) => (error.requestId ? error.name : (error.status ?? error)),
        );
        assert.deepEqual(
          { doc, outcome, same: await value(spaces.same, doc), other: await value(spaces.other, doc) },
          {
            doc,
            outcome: expected,
            same: isApplied || where === "same" ? appliedOnce : seed,
            other: where === "other" && expected === "ok" ? appliedOnce : seed,
          },
        );
        // A proxy may repeat the other methods by itself.
        if (kind in UNREPEATABLE) assert.match(methods.join(), /^((POST|PATCH),?)+$/, doc);
      };
      await Promise.all(CASES.map(check));
    }
    assert.equal(warn.mock.callCount(), 0);
  });

  it("of one request of a batch spares the others", async (test) => {
    const { connect, same, other } = await balanced(test);
    const puts = Array(256).fill({ op: "put", doc: "d", value: {} });
    const increments = Array(257).fill({ ...INCREMENT, doc: "d" });
    for (const [lines, where] of [[[...puts, ...increments], "other"], [increments, "same"]]) {
      const results = await connect(["lost"], { where }).space.batch(lines);
      assert.deepEqual(results.map(({ error }) => error), lines.map(() => undefined));
    }
    assert.deepEqual([await value(same, "d"), await value(other, "d")], Array(2).fill({ n: { $counter: 257 } }));
  });

  it("over a socket is not repeated on a node that does not know it", async (test) => {
    const shops = { same: await shop(test), other: await shop(test) };
    const plan = [];
    const server = http.createServer(async (request, response) => {
      const answer = await forward(request, shops[plan.shift()].node);
      if (plan.length === 0) return answer.pipe(response.writeHead(answer.statusCode, answer.headers));
      await once(answer.resume(), "end");
      return response.destroy();
    });
    const path = `${shops.same.node.directory}.sock`;
    await once(server.listen(path), "listening");
    test.after(() => server.close());
    const space = new Space(`unix:${path}`, "shop");
    plan.push("same", "same");
    await space.increment("d", "/n");
    plan.push("same", "other");
    await assert.rejects(space.increment("d", "/n"), { name: "Unavailable" });
    assert.deepEqual([await value(shops.same.space, "d"), await value(shops.other.space, "d")], [{ n: { $counter: 2 } }, undefined]);
  });

  it("of a read outlasts a proxy, but not an error of the node", async (test) => {
    const { connect, same } = await balanced(test);
    await same.put("d", { n: 1 });
    assert.deepEqual(await value(connect([429, 500, 524]).space, "d"), { n: 1 });
    for (const call of ["get", "delete"]) await assert.rejects(connect(["internal"]).space[call]("d"), { code: "internal" });
  });

  it("honours Retry-After within the retry time", async (test) => {
    const { connect } = await balanced(test);
    const { setTimeout } = globalThis;
    const pauses = [];
    // The limits for connecting and for silence are below a minute.
    test.mock.method(globalThis, "setTimeout", (fire, ms) => setTimeout(fire, ms > 60_000 && pauses.push(ms) ? 0 : ms));
    const date = new Date(Date.now() + 300_000).toUTCString();
    for (const [retryAfter, leastS, mostS] of [["70", 70, 70], [date, 200, 300], ["9999", 500, 600], ["soon", 0, 0]]) {
      await connect([429], { retryAfter, retryMs: 600_000 }).space.increment("d", "/n");
      const pauseS = (pauses.pop() ?? 0) / 1000;
      assert(leastS <= pauseS && pauseS <= mostS, `${retryAfter}: ${pauseS}`);
    }
  });

  it("of a follower moves to another node without advice", async (test) => {
    const { node } = await shop(test);
    const other = await shop(test);
    await other.space.put("there", {});
    const proxy = await startProxy(test, node);
    const codes = [];
    const follower = await follow(test, new Space(proxy.url, "shop", { onRetry: ({ code }) => codes.push(code) }));
    proxy.node = other.node;
    await node.kill();
    await until("it has moved", () => follower.get("there"));
    assert(codes.length > 0 && !codes.includes("position-of-another-store"), String(codes));
  });
});
