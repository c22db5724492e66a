// Hosts a private lab in a child process, which does not outlive this one.

import { type ChildProcessWithoutNullStreams as Child, spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { StarlingError } from "./errors.js";

/** The lab's standard input is a pipe, which the system closes however this process ends. */
const UP = ["lab", "up", "--foreground", "--until-stdin-closes", "--output=json"];
/** Time for a lab to stop before it is killed. */
const STOP_MAX_MS = 30_000;

export interface Hosted {
  url: string;
  stop(): Promise<void>;
}

/** Returns once the lab's nodes are ready. */
export async function host(program: string, scenario?: string): Promise<Hosted> {
  const directory = await mkdtemp(join(tmpdir(), "starling-lab-"));
  try {
    const child = spawn(program, [...UP, "--dir", directory, ...(scenario === undefined ? [] : ["--", scenario])]);
    const exited = new Promise((resolve) => child.once("exit", resolve));
    const line = await firstLine(child);
    // A lab that a failed test did not close must not keep this process running.
    for (const handle of [child, child.stdin, child.stdout, child.stderr]) (handle as Child | Socket).unref();
    return { url: (JSON.parse(line) as { url: string }).url, stop: () => stop(child, exited) };
  } finally {
    // The directory only holds a lock file. Removing it after the start leaves nothing behind in a crash.
    await rm(directory, { recursive: true, force: true });
  }
}

function firstLine(child: Child): Promise<string> {
  return new Promise((resolve, reject) => {
    let printed = "";
    child.on("error", (cause: NodeJS.ErrnoException) => {
      const message = `cannot run ${child.spawnfile}: ${cause.code}; pass the path of \`starling\` as \`program\``;
      reject(new StarlingError(message, { cause }));
    });
    child.on("close", (code, signal) => {
      reject(new StarlingError(`cannot start the lab: ${reason(printed) || signal || `exit code ${code}`}`));
    });
    child.stderr.setEncoding("utf8").on("data", (piece: string) => (printed += piece));
    createInterface(child.stdout).once("line", resolve);
  });
}

async function stop(child: Child, exited: Promise<unknown>): Promise<void> {
  child.ref();
  child.kill();
  const timer = setTimeout(() => child.kill("SIGKILL"), STOP_MAX_MS);
  await exited;
  clearTimeout(timer);
}

function reason(printed: string): string {
  try {
    const { what, why = [], next } = (JSON.parse(printed) as { error: { what: string; why?: string[]; next?: string } }).error;
    return [what, ...why, next].filter(Boolean).join("; ");
  } catch {
    return printed.trim();
  }
}
