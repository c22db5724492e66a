// Generates a Python and a TypeScript client from a node's OpenAPI document, and uses each against that node.
//
// Usage: node clients.mjs BINARY, in a copy of this directory, with both generators on PATH.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { Node } from "./nodes.mjs";

const run = (line) => execFileSync("sh", ["-c", line], { stdio: "inherit" });
const probe = createServer().listen(0, "127.0.0.1");
await once(probe, "listening");
const address = `127.0.0.1:${probe.address().port}`;
await once(probe.close(), "close");

const node = await new Node("one").start(`--http=${address}`);
node.run("space", "create", "shop");
writeFileSync("openapi.json", await (await fetch(`http://${address}/openapi.json`)).text());

run("openapi-python-client generate --path openapi.json --config generator.yaml --meta none --output-path generated --overwrite");
run(`python3 client.py http://${address}`);
assert.deepEqual(JSON.parse(node.run("get", "py/web")), { port: 81, tls: true });

run("openapi-typescript openapi.json --default-non-nullable=false --output schema.d.ts");
run("tsc --strict --skipLibCheck --target es2022 --module nodenext client.ts");
const { exercise } = await import("./client.js");
assert.deepEqual(await exercise(`http://${address}`), [
  ["ts/live", { port: 81 }],
  ["ts/web", { port: 81, tls: true, note: { $text: "hi" } }],
]);
console.log("both generated clients work");
process.exit();
