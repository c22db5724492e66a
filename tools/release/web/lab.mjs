// Drives the lab's page in headless Chromium through faults, writes and a conflict.
//
// Usage: node lab.mjs BINARY SCREENSHOT_DIRECTORY. CHROMIUM names a browser that is not on PATH.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { chromium } from "playwright-core";
import { Node } from "./nodes.mjs";

const screenshots = process.argv[3];
const MARKUP = "<img src=x onerror=alert(1)>";
const LARGE = "18446744073709551615";

const host = new Node("lab");
host.env.STARLING_LAB_DIR = host.directory;
const lab = (...args) => host.run("lab", ...args);
mkdirSync(host.directory, { mode: 0o700 });
writeFileSync(`${host.directory}/shop.toml`, `version = 1
name = "shop"
duration = "1m"
group = [{ name = "east", count = 3 }, { name = "west", count = 2 }]
data = [{ json = '{"stock/tea": {"name": "Sencha", "origin": "Uji", "price": 4}}' }]
assert = [
  { name = "affordable", prefix = "stock/", holds = "@.price < 6" },
  { name = "in stock", prefix = "stock/", holds = "@.n > 0", when = "end" },
]`);
const { url } = await host.spawn("lab", "up", "--foreground", `${host.directory}/shop.toml`);
const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
const page = await browser.newPage({ viewport: { width: 1280, height: 590 } });
page.setDefaultTimeout(90_000);

const faults = [];
page.on("pageerror", (error) => faults.push(error.message));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
page.on("request", (request) => request.url().startsWith(url) || faults.push(request.url()));

async function see(text, screenshot) {
  await page.getByText(text).filter({ visible: true }).first().waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.deepEqual(faults, []);
  if (screenshot) await page.screenshot({ path: `${screenshots}/${screenshot}.png` });
  console.log(`saw ${text}`);
}

const button = (name) => page.getByRole("button", { name, exact: true });
const marked = (kind, count) => page.waitForFunction(([kind, count]) => document.querySelectorAll(`td.${kind}`).length === count, [kind, count]);

async function write(node, op, pointer, value) {
  await page.getByLabel("On node").selectOption(node);
  await page.getByLabel("Operation").selectOption(op);
  await page.getByRole("textbox", { name: "Field" }).fill(pointer);
  await page.getByLabel("JSON value").fill(value);
  await Promise.all([page.waitForResponse(/api\/write/), button("Write").click()]);
}

await page.goto(url);
await see("affordable: holds", "lab-start");
await see("in stock: not yet checked");
await write("east-0", "increment", "/n", "12");
lab("wait");

await button("Cut east-0 to east-1").click();
await button("Heal east-0 to east-1").waitFor();
assert.match(lab("status"), /9 up, 1 cut\n {2}east-0 - east-1: cut/);
await button("Heal east-0 to east-1").press("Enter");
await button("Cut east-0 to east-1").waitFor();
assert(await button("Cut east-0 to east-1").evaluate((element) => element === document.activeElement));

await button("Cut east from west").click();
await button("Heal east-0 to west-0").waitFor();
await write("east-0", "increment", "/n", "-1");
await write("east-0", "set", "/price", "5");
await write("west-0", "set", "/price", "6");
await marked("differs", 4);
await see("2 versions of the data");
await see(/UTC: west-\d showed stock\/tea as .*"price":6/, "lab");

await button("Heal all").click();
await marked("conflict", 5);
await marked("differs", 0);
await see("5 nodes in agreement");
await see("1 assertion failed");
await page.getByLabel("A click on a link").selectOption("200");
await button("Slow east-0 to west-1").press("Enter");
await page.getByLabel("A click on a node").selectOption("pause");
await button("Pause east-1").locator("circle").click();
await see("4 nodes in agreement");
await button("Resume east-1").locator("circle").click();
await see("5 nodes in agreement");
await page.getByLabel("A click on a node").selectOption("kill");
await button("Stop east-2").locator("circle").click();
await see(/^200 ms$/);
await see("4 nodes in agreement", "lab-conflict");
await write("east-2", "set", "/price", "7");
await see("east-2 is stopped");
await button("Start east-2").locator("circle").click();
await see("5 nodes in agreement");

// Values that look alike, and an expiring entry.
lab("cut", "east", "west");
const address = (end) => `https://example.org/${"a/".repeat(40)}${end}`;
lab("on", "east-0", "put", "alike", JSON.stringify({ n: { $counter: 5 }, l: ["a"], url: address("one") }));
lab("on", "west-0", "put", "alike", JSON.stringify({ n: 5, l: { 0: "a" }, url: address("two") }));
await page.getByLabel("Document", { exact: true }).fill("alike");
await marked("differs", 6);
await see("a/two");
await page.reload();
await see("a/one", "lab-alike");
lab("heal");
lab("on", "east-0", "put", "svc", '{"port":80}', "--ttl", "1h");
await page.getByLabel("Document", { exact: true }).fill("svc");
await see("expiring entry");
await page.getByLabel("Document", { exact: true }).fill("count");
await write("east-0", "increment", "/n", "1.5");
await see("whole number");
await page.getByLabel("JSON value").fill("1");
await button("Write").dblclick();
await see("counter 1");
await write("east-0", "set", "/done", "true");
assert.equal(lab("on", "east-0", "get", "count", "/n", "--raw"), "1");

await page.getByLabel("Document", { exact: true }).fill(MARKUP);
lab("on", "west-1", "put", MARKUP, JSON.stringify({ [MARKUP]: MARKUP }));
await write("west-1", "set", "/large", LARGE);
await see(`"${MARKUP}"`);
await see(LARGE);
await page.getByLabel("JSON value").fill("green");
await button("Write").click();
await page.emulateMedia({ colorScheme: "dark" });
await see("The value is not JSON", "lab-dark");
await page.setViewportSize({ width: 375, height: 740 });
await page.screenshot({ path: `${screenshots}/lab-phone.png`, fullPage: true });
assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

lab("down");
await see("The lab has stopped");
await browser.close();
process.exit();
