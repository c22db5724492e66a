// Opens the simulator's reports in headless Chromium, wide and narrow.
//
// Usage: node reports.mjs BINARY SCREENSHOT_DIRECTORY CHECKOUT. CHROMIUM names a browser that is not on PATH.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, readdirSync } from "node:fs";
import { chromium } from "playwright-core";
import { binary, Node } from "./nodes.mjs";

const [screenshots, checkout] = process.argv.slice(3);
const home = new Node("reports").directory;
const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
const page = await browser.newPage();

/** Runs `starling sim`, checks its exit code, and opens the report whose name ends so. Returns the terminal's text. */
async function open(name, code, ending, ...args) {
  const cwd = `${home}/${name}`;
  mkdirSync(`${cwd}/starling-runs`, { recursive: true });
  const { status, stdout, stderr } = spawnSync(binary, ["sim", ...args], { cwd, encoding: "utf8" });
  assert.equal(status, code, stdout + stderr);
  await page.goto(`file://${cwd}/starling-runs/${readdirSync(`${cwd}/starling-runs`).find((file) => file.endsWith(ending))}`);
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await page.screenshot({ path: `${screenshots}/report-${name}-${width}.png`, fullPage: true });
    assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} at ${width}`);
  }
  console.log(`opened ${name}`);
  return stdout;
}

const text = (selector) => page.locator(selector).first().innerText();

// Starling violates none of its invariants, so this run is a stored one.
await open("invariant", 0, ".html", "report", `${checkout}/simulations/tests/sample-record.json`, "--out", "starling-runs/run.html");
assert.match(await text("header"), /VIOLATED[^]*Detected at/);
assert(await page.locator("tr.violated").first().isVisible());

const stuck = await open("never", 8, ".html", "run", "three-sites-staged-heal", "--set", "drain=1ms", "--set", "fault.0.for=3m", "--set", "fault.0.heal_over=0s", "--set", "expect.converges_within=1ms", "--report");
assert(stuck.includes(await text(".cause")));
assert.match(await text(".tiles div"), /converged after the heal\s+never/);

await open("sweep", 8, "-sweep.html", "run", "flag-in-two-datacentres", "--set", "expect.converges_within=100ms,30s");
assert.deepEqual(await page.locator("td a").allInnerTexts(), ["✕ violated", "✓ held"]);
await page.locator("td a").first().click();
assert.match(await text("header"), /VIOLATED[^]*converges_within at most 100ms/);

await open("scope", 0, ".html", "run", "flag-in-two-datacentres", "--report");
await open("stolen", 0, ".html", "run", "stolen-host", "--report");
assert.match(await text(".gone"), /^\d+ of \d+ acknowledged changes dropped/);
await open("flapping", 0, ".html", "run", "flapping-uplink", "--report");
assert.equal(await page.getByRole("img", { name: "Faults" }).locator("rect").count(), 12);
await browser.close();
process.exit();
