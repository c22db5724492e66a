// Drives examples/browser with the packed client in headless Chromium, against a node of another origin.
//
// Usage: node browser.mjs BINARY SCREENSHOT_DIRECTORY CHECKOUT. CHROMIUM names a browser that is not on PATH.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { cpSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { chromium } from "playwright-core";
import { freePort, Node } from "./nodes.mjs";

const [screenshots, checkout] = process.argv.slice(3);
const MARKUP = "<img src=x onerror=alert(1)>";

/** Copies the example, and installs the client beside it as docs/build/clients.md does. */
function install(directory) {
  const npm = (cwd, ...args) => execFileSync("npm", ["--silent", ...args], { cwd, encoding: "utf8" }).trim();
  const filter = (path) => !/\/(node_modules|dist)$/.test(path);
  const site = `${directory}/site`;
  const client = `${directory}/client`;
  cpSync(`${checkout}/examples/browser`, site, { recursive: true, filter });
  cpSync(`${checkout}/clients/javascript`, client, { recursive: true, filter });
  npm(client, "install");
  npm(site, "install", "--no-save", "--prefix", site, `${client}/${npm(client, "pack")}`);
  return site;
}

/** Returns the origin of a new server for the directory. */
async function serve(directory) {
  const server = createServer(async (request, response) => {
    const { pathname } = new URL(request.url, "http://localhost");
    const body = await readFile(directory + pathname).catch(() => undefined);
    response.writeHead(body ? 200 : 404, { "Content-Type": pathname.endsWith(".js") ? "text/javascript" : "text/html" }).end(body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

const site = install(new Node("example").directory);
const [listed, unlisted] = [await serve(site), await serve(site)];
const host = `127.0.0.1:${await freePort()}`;
const flags = [`--http=${host}`, `--allow-origin=${listed}`];
const node = await new Node("hub").start(...flags);
node.run("space", "create", "shop");
node.run("put", "notes/0", '{"text": "Order tea"}');
const token = node.run("token", "create", "page", "--role", "writer", "--prefix", "notes/");

const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
const faults = [];

async function connect(origin, secret) {
  const page = await browser.newPage({ viewport: { width: 900, height: 500 } });
  page.setDefaultTimeout(90_000);
  page.on("pageerror", (error) => faults.push(error.message));
  await page.goto(`${origin}/index.html`);
  await page.getByLabel("Node").fill(`http://${host}`);
  await page.getByLabel("Token").fill(secret);
  await page.getByRole("button", { name: "Connect" }).click();
  return page;
}

async function see(page, text) {
  await page.getByText(text).filter({ visible: true }).first().waitFor();
  assert.equal(await page.locator("img").count(), 0);
  assert.deepEqual(faults, []);
  console.log(`saw ${text}`);
}

const notes = (page) => page.locator("li span").allTextContents();
const click = (page, note, name) => page.getByRole("listitem").filter({ hasText: note }).getByRole("button", { name }).click();

// One page writes, and the other follows.
const [writer, reader] = [await connect(listed, token), await connect(listed, token)];
await see(reader, "Order tea");
await writer.getByLabel("Note").fill(MARKUP);
await writer.getByRole("button", { name: "Add" }).click();
await see(reader, MARKUP);
await see(writer, MARKUP);
assert.deepEqual(await notes(reader), ["Order tea", MARKUP]);
await click(writer, "Order tea", "Vote");
await see(reader, "Vote (1)");
assert.deepEqual(JSON.parse(node.run("get", "notes/0")), { text: "Order tea", votes: { $counter: 1 } });
await see(reader, /^Live$/);
await reader.screenshot({ path: `${screenshots}/browser.png` });

// A script can read the heads and send preconditions across origins.
const calls = await writer.evaluate(
  async ([url, token]) => {
    const space = new (await import("starling-client")).Space(url, "shop", { token });
    const { heads } = await space.get("notes/0");
    const code = (error) => error.code;
    return {
      heads: heads.length,
      merged: (await space.merge("notes/0", { urgent: true }, { ifHeads: heads })).changed,
      again: await space.put("notes/0", {}, { ifAbsent: true }).catch(code),
      outside: await space.batch([{ op: "put", doc: "prices/tea", value: {} }]).catch(({ results }) => results.map(({ error }) => code(error))),
    };
  },
  [`http://${host}`, token],
);
assert.deepEqual(calls, { heads: 1, merged: true, again: "precondition-failed", outside: ["not-allowed"] });

// The followers keep their notes while the node is down, and resume.
await node.kill();
await see(reader, "Not current");
assert.deepEqual(await notes(reader), ["Order tea", MARKUP]);
await node.start(...flags);
await click(writer, MARKUP, "Delete");
await reader.getByText(MARKUP).waitFor({ state: "detached" });
await see(reader, /^Live$/);
assert.deepEqual(await notes(reader), ["Order tea"]);

// A page needs both a listed origin and a valid token.
const stranger = await connect(unlisted, token);
await see(stranger, "--allow-origin");
assert.deepEqual(await notes(stranger), []);
await see(await connect(listed, "wrong"), "not-allowed");
node.run("token", "revoke", "page");
await see(reader, "not-allowed");
await see(reader, "Not connected");

await browser.close();
process.exit();
