// Drives the web console in headless Chromium, against five nodes through a partition and a heal.
//
// Usage: node console.mjs BINARY SCREENSHOT_DIRECTORY [DOCUMENTS]. CHROMIUM names a browser that is not on PATH.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { promisify } from "node:util";
import { chromium } from "playwright-core";
import { binary, Node } from "./nodes.mjs";

const [screenshots, documents = 5000] = process.argv.slice(3);
const MARKUP = `<img src=x onerror=alert(1)> it's $(echo a) "b"`;
const LARGE = "18446744073709551615";
const DESKTOP = { width: 1200, height: 740 };
const PHONE = { width: 375, height: 740 };

const nodes = await Promise.all(["hub", "oslo", "lima", "delhi", "perth"].map((name) => new Node(name).start()));
const [hub, , , delhi] = nodes;

/** The console reaches the hub through a link that can stall. Connections that were open during a stall stay dead. */
const link = { isStalled: false, sockets: [] };
const relay = createServer((near) => {
  link.sockets.push(near.on("error", () => undefined));
  if (link.isStalled) return;
  const far = connect(`${hub.directory}/api.sock`).on("error", () => near.destroy());
  near.pipe(far).pipe(near);
});
await once(relay.listen(`${hub.directory}/link.sock`), "listening");
const { url } = await hub.spawn("ui", `--node=unix:${hub.directory}/link.sock`);
const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
const page = await browser.newPage({ viewport: DESKTOP });
page.setDefaultTimeout(90_000);

const faults = [];
page.on("pageerror", (error) => faults.push(error.message));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
page.on("request", (request) => request.url().startsWith(url) || faults.push(request.url()));

async function see(text, screenshot) {
  await page.getByText(text).first().waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.deepEqual(faults, []);
  if (screenshot) await page.screenshot({ path: `${screenshots}/${screenshot}.png` });
  console.log(`saw ${text}`);
}

/** Checks that the current view needs no sideways scrolling on a phone. */
async function fitsPhone(screenshot) {
  await page.setViewportSize(PHONE);
  await page.screenshot({ path: `${screenshots}/${screenshot}-phone.png` });
  const overflows = (elements) => elements.filter((element) => element.scrollWidth > element.clientWidth).length;
  assert.equal(await page.locator("html, .card").evaluateAll(overflows), 0, screenshot);
  await page.setViewportSize(DESKTOP);
}

/** Runs a command that the page shows, as a user would in another shell. The relay needs this process meanwhile. */
const paste = (command) => promisify(execFile)("bash", ["--norc", "-c", command.replace("starling", '"$0"'), binary], { env: { PATH: process.env.PATH } });
const firstCells = () => page.locator("main tbody td:first-child").allTextContents();

/** Follows a link with the keyboard alone. */
async function follow(name) {
  const link = page.getByRole("link", { name, exact: true }).first();
  for (let presses = 0; !(await link.evaluate((element) => element === document.activeElement)); presses++) {
    assert(presses < 200, `Tab does not reach ${name}`);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
}

async function search(filter) {
  await page.getByLabel("Value matches").fill(filter);
  await page.keyboard.press("Enter");
}

function acrossTheCut(verb) {
  for (const near of nodes.slice(0, 3)) for (const far of nodes.slice(3)) near.run("peers", verb, far.key);
}

await page.goto(url);
await see("No spaces yet", "empty");
hub.run("space", "create", "shops");
const ticket = hub.run("invite", "--role", "writer", "--uses", "4");
nodes.slice(1).forEach((node) => node.pipe(ticket, "join", "-"));
await see("5 of 5 members reachable", "members");
hub.run("put", "config/web", '{"replicas":3,"colour":"blue"}');
hub.run("put", MARKUP, "{}");
hub.run("wait", "--nodes", "5", "--timeout", "60s");

acrossTheCut("block");
for (const [replicas, node] of [["4", hub], ["8", delhi]]) {
  node.run("set", "config/web", "/replicas", replicas);
  node.run("set", MARKUP, "/a\n'b", `[${JSON.stringify(MARKUP)},${LARGE},${replicas}]`);
}
await see("in sync");
await see("changes behind");
await see("2 of 5 members unreachable", "partition");
await fitsPhone("partition");
acrossTheCut("unblock");
await see("5 of 5 members reachable");

await follow("Documents");
await see("1 conflict");
assert.deepEqual(await firstCells(), [`${MARKUP} 1 conflict`, "config/"]);
await follow("config/");
await see("replicas", "folder");
assert.match(await page.locator("main tbody tr").innerText(), /^web 1 conflict\s.*\s(hub|delhi)\s/);
await follow("1 conflict");
await see("1 conflict under config/web");
await follow("config/web");
await follow("Value");
await see("1 conflict at /replicas", "value-conflict");
const replicas = `"replicas": ${hub.run("get", "config/web", "/replicas")}`;
assert.deepEqual(await page.locator("pre mark").allTextContents(), [replicas]);
assert.equal(await page.locator("pre").textContent(), `{\n  "colour": "blue",\n  ${replicas} conflict\n}`);
await fitsPhone("value-conflict");
await follow("Documents");
await follow(MARKUP);
await see("1 conflict at /a");
const list = hub.run("get", MARKUP, "/a\n'b").replaceAll("\n", "\n  ");
assert.deepEqual(await page.locator("pre mark").allTextContents(), [`"a\\n'b": ${list}`]);

await follow("Conflicts");
await page.getByRole("heading", { name: "2 conflicts" }).waitFor();
await see(LARGE, "conflicts");
assert.equal(await page.locator(".columns time").count(), 4);
await fitsPhone("conflicts");
const commands = await page.locator(".command code").allTextContents();
const hidden = await page.locator("pre").nth(1).textContent();
await paste(commands[1]);
await paste(commands[2]);
assert.equal(hub.run("get", MARKUP, "/a\n'b"), hidden);
await see("No conflicts");

const prices = ["tea", "milk", "rice", "salt"].map((name) => JSON.stringify({ op: "put", doc: `prices/${name}`, value: { cents: 9 } }));
hub.pipe(prices.join("\n"), "batch", "--message", "Winter prices");
hub.run("set", "--message", MARKUP, "--", MARKUP, "/typo", "1");
for (let cents = 10; cents < 16; cents++) hub.run("set", "prices/tea", "/note", String(cents));
for (let visit = 0; visit < 60; visit++) hub.run("inc", "visits", "/count", "1");
await follow("Changes");
await see("Bulk write of 4 documents", "changes");
assert.equal(await page.getByRole("row", { name: "visits" }).count(), 5);
await fitsPhone("changes");
const undo = (name) => page.getByRole("row", { name }).first().locator(".command code").textContent();
// The later edits of one document stay, so the undo exits 5.
await assert.rejects(paste(await undo("Winter prices")), { code: 5 });
await paste(await undo("/typo"));
assert.equal(hub.run("ls", "prices/").split("\n").length, 1);
assert(!hub.run("get", MARKUP).includes("typo"));

// A write arrives just before a click.
await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
await see("Bulk write of 1 document");
const copy = page.getByRole("button", { name: "Copy" }).nth(1);
await copy.hover();
const offered = await copy.getAttribute("data-copy");
hub.run("put", "late", '{"arrives":"now"}');
await see(/Paused while you point.*Updated \d+ s ago/, "paused");
await page.mouse.down();
await page.mouse.up();
assert.equal(await page.evaluate(() => navigator.clipboard.readText()), offered);
await page.mouse.move(0, 0);
await see("/arrives");

// The link stalls and returns.
link.isStalled = true;
link.sockets.forEach((socket) => socket.unpipe());
await see("Lost the node");
await see(/Not current. Updated \d+ s ago/, "stalled");
hub.run("put", "late", '{"after":"the stall"}');
link.isStalled = false;
await page.getByText("/after").waitFor({ timeout: 20_000 });
await see(/^Updated \d s ago/);

await page.emulateMedia({ colorScheme: "dark" });
await follow("Documents");
delhi.run("put", "svc/web/delhi", '{"port":80}', "--ttl", "1h");
delhi.run("put", "heartbeat", '{"till":2}', "--ttl", "1h");
await see("expires in", "documents");
await fitsPhone("documents");
await follow("config/");
await follow("web");
await see('"colour": "blue"');
await follow("Blame");
await see("/colour", "blame");
await fitsPhone("blame");
await follow("History");
await see("concurrent", "history");
await fitsPhone("history");
await page.getByRole("row", { name: "delhi" }).getByRole("link", { name: "Diff", exact: true }).click();
await see("Before", "diff");
assert.deepEqual(await page.locator(".removed, .added").allTextContents(), ["3", "8"]);
await page.mouse.move(0, 0);
await follow("Charter");
await see(/admitted perth \(\w{12}\)/, "charter");
await fitsPhone("charter");

nodes.forEach((node) => node.child.kill("SIGKILL"));
await see("Lost the node", "lost");
await hub.start();
await page.locator("#alert").waitFor({ state: "hidden" });
await see("no-peers");

const lines = Array.from({ length: documents }, (_, n) => JSON.stringify({ op: "put", doc: `item/${1e6 + n}`, value: { n } }));
hub.pipe(lines.join("\n"), "batch");
await follow("Changes");
await see(/Bulk write of (at least )?[\d,]{5,} documents/);
await follow("Next page");
await see("/after");
assert.equal(await page.getByRole("row", { name: "item/" }).count(), 0);
await follow("Documents");
await see("item/");
assert.deepEqual((await firstCells()).filter((name) => name.endsWith("/")), ["config/", "item/", "prices/", "svc/"]);
await follow("item/");
await follow("Next page");
await see("1000060");
await search("@.n = 1");
await see("position 5");
await search(`@.n == ${documents - 1}`);
await see(`item/${1e6 + (documents - 1)}`, "search");

// The layout for 200 members is checked with copies of a real member's record.
const members = JSON.parse(hub.run("members", "--output=json")).items;
const clone = (_, n) => ({ ...members[0], name: `shop-${n}`, state: n % 3 ? "alive" : "away", connected: n % 15 === 1 });
const items = [members.find(({ state }) => state === "self"), ...Array.from({ length: 199 }, clone)];
await page.route(/\/members/, (route) => route.fulfill({ json: { items } }));
await follow("Members");
await see("67 of 200 members unreachable", "many-members");
await page.locator(".pictures").screenshot({ path: `${screenshots}/many-members-picture.png` });

for (const name of ["shop-1", MARKUP.slice(0, 28)]) hub.run("space", "create", name);
await follow("Fleet");
await see("Trouble at 4 of 4 hosts", "fleet");
assert.match(await page.locator(".hosts tbody tr").first().innerText(), /^(oslo|lima|delhi|perth)\s+(suspect|away)\s+silent for /);
await fitsPhone("fleet");
assert.match(await page.locator(".sites tbody tr").first().innerText(), /^shops\s+(suspect|away) \(0 of 4 alive\)/);
await page.goto(`${url}#space=0123&view=documents&doc=late`);
await see("This node has no such space");
await browser.close();
process.exit();
