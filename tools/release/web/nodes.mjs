// Real nodes on loopback, of the binary in the first argument. They end with this process.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

export const binary = process.argv[2];
const home = mkdtempSync(`${tmpdir()}/starling-`);
const children = [];
process.on("SIGTERM", () => process.exit(1));
process.on("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  rmSync(home, { recursive: true, maxRetries: 5 });
});

export async function freePort() {
  const probe = createServer().listen(0, "127.0.0.1");
  await once(probe, "listening");
  const { port } = probe.address();
  await once(probe.close(), "close");
  return port;
}

/** Polls a condition for up to a minute. */
export async function until(what, holds) {
  for (const deadline = performance.now() + 60_000; !(await holds()); await sleep(20)) {
    if (performance.now() > deadline) throw new Error(`timed out: ${what}`);
  }
}

export class Node {
  constructor(name) {
    this.name = name;
    this.directory = `${home}/${name}`;
    this.env = { PATH: process.env.PATH, STARLING_DATA_DIR: this.directory };
  }

  /** Starts a command and waits for its first line of JSON. */
  async spawn(...args) {
    const child = spawn(binary, ["--output=json", ...args], { env: this.env, stdio: ["ignore", "pipe", "ignore"] });
    children.push(child);
    const [line] = await once(createInterface(child.stdout), "line", { signal: AbortSignal.timeout(60_000) });
    return { child, ...JSON.parse(line) };
  }

  async start(...flags) {
    const local = ["--no-mdns", "--profile=lan", "--listen=/ip4/127.0.0.1/tcp/0"];
    ({ child: this.child, key: this.key } = await this.spawn("up", "--name", this.name, ...local, ...flags));
    return this;
  }

  async kill() {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
  }

  pipe(input, ...args) {
    return execFileSync(binary, args, { env: this.env, input, encoding: "utf8", maxBuffer: 2 ** 28 }).trim();
  }

  run(...args) {
    return this.pipe("", ...args);
  }
}
