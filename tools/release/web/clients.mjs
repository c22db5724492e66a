// Generates a Python and a TypeScript client from a node's OpenAPI document, and calls every operation with each.
//
// Usage: node clients.mjs BINARY, in a copy of this directory, with both generators on PATH.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { prepare } from "./calls.mjs";

const DEFAULT_PATH = { space: "shop", name: "web" };
/** The Python generator does not support streams. */
const STREAMS = ["batch", "watch"];

const run = (line) => execFileSync("sh", ["-c", line], { stdio: "inherit" });

/** Starts nodes for one client, saves their OpenAPI document, and completes each call from it. */
async function plan(client) {
  const { url, calls } = await prepare(client);
  const text = await (await fetch(`${url}/openapi.json`)).text();
  writeFileSync("openapi.json", text);
  const operations = Object.entries(JSON.parse(text).paths).flatMap(([route, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ route, method, ...operation })));
  assert.deepEqual(calls.map(({ id }) => id).sort(), operations.map(({ operationId }) => operationId).sort(), "update calls.mjs");
  const complete = (call) => {
    const { route, method, responses } = operations.find(({ operationId }) => operationId === call.id);
    const path = [...route.matchAll(/{(\w+)}/g)].map(([, name]) => [name, call.path?.[name] ?? DEFAULT_PATH[name]]);
    const isJson = "application/json" in (responses[200]?.content ?? { "application/json": true });
    return { ...call, route, method, isJson, path: Object.fromEntries(path) };
  };
  return { url, calls: calls.map(complete) };
}

async function checkPython() {
  const { url, calls } = await plan("python");
  writeFileSync("calls.json", JSON.stringify(calls.filter(({ id }) => !STREAMS.includes(id))));
  run("openapi-python-client generate --path openapi.json --config generator.yaml --meta none --output-path generated --overwrite");
  run(`python3 client.py ${url} calls.json`);
}

/** Writes a call as source code, so that the compiler checks it against the generated types. */
function source({ method, route, path, query, body, type, isJson }) {
  const params = { ...(Object.keys(path).length > 0 && { path }), query };
  const options = { params, body, headers: type && { "Content-Type": type }, parseAs: isJson ? undefined : "stream" };
  return `() => client.${method.toUpperCase()}(${JSON.stringify(route)}, ${JSON.stringify(options)}),`;
}

async function checkTypeScript() {
  const { url, calls } = await plan("typescript");
  const steps = [{ op: "replace", path: "/port", value: 83 }];
  calls.push({ ...calls.find(({ id }) => id === "patch_document"), type: "application/json-patch+json", body: steps });
  writeFileSync("client.ts", `
    import createClient from "openapi-fetch";
    import type { paths } from "./schema.js";
    const client = createClient<paths>({ baseUrl: "${url}" });
    export const requests = [\n${calls.map(source).join("\n")}\n];`);
  run("openapi-typescript openapi.json --default-non-nullable=false --output schema.d.ts");
  run("tsc --strict --skipLibCheck --target es2022 --module nodenext client.ts");
  const { requests } = await import("./client.js");
  for (const [index, call] of calls.entries()) {
    const { data, error } = await requests[index]();
    assert.equal(error?.code, call.code, `${call.id}: ${JSON.stringify(error)}`);
    if (call.returns) assert.deepEqual(data, call.returns);
    if (call.isJson) continue;
    const reader = data.getReader();
    assert((await reader.read()).value.length > 0, call.id);
    await reader.cancel();
  }
}

await checkPython();
await checkTypeScript();
console.log("both generated clients work");
process.exit();
