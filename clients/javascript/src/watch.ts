// A resumable stream of document changes.
//
// It reads from the connection only when the loop asks for an event, so a slow loop holds the node back and nothing piles up.
// Expiring entries are left out, because a position does not cover them.

import { pauseMs, sleep } from "./backoff.js";
import { connectionLost, Refused } from "./errors.js";
import { type ChangeData, events, type Fields, readOmittedValue } from "./events.js";
import type { JsonObject } from "./json.js";
import { refuseUnknown } from "./options.js";
import { FIRST_CONNECT_MAX_MS, nextConnectMaxMs } from "./platform.js";
import type { Transport } from "./transport.js";

export interface WatchOptions {
  /** The `position` of the last event that was handled. */
  since?: string;
  /** Without `since`, start with the existing documents. */
  initial?: boolean;
  /** Ends the loop, without an error. */
  signal?: AbortSignal;
}

interface Positioned {
  /** Pass it as `since` once the event is handled. That skips nothing, but may repeat events of the same commit. */
  position: string;
}

interface DocumentEvent extends Positioned {
  /** The space's ID, and its name if the watch has a pattern of spaces. */
  space: string;
  spaceName?: string;
  name: string;
  heads: string[];
}

/**
 * `changed` has a value, whatever its size. `synced` means that the watch has caught up, and follows each reconnection too.
 * `reset` means that the position was invalid: every existing document follows, and then `synced`.
 */
export type WatchEvent =
  | (DocumentEvent & { kind: "changed"; value: JsonObject })
  | (DocumentEvent & { kind: "deleted" })
  | (Positioned & { kind: "synced" })
  | (Positioned & { kind: "reset" });

export class Watch {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #prefix: string;
  readonly #signal: AbortSignal;
  #position: string;
  #wantsState: boolean;
  #hasBegun = false;
  /** True once the latest connection has caught up. */
  #isSynced = false;

  constructor(transport: Transport, path: string, prefix: string, { since, initial = false, signal, ...rest }: WatchOptions) {
    // A misspelt `since` would skip changes.
    refuseUnknown("WatchOptions", rest);
    this.#transport = transport;
    this.#path = path;
    this.#prefix = prefix;
    // A browser ends only requests with a signal when it hides the page.
    this.#signal = signal ?? new AbortController().signal;
    this.#position = since ?? "";
    this.#wantsState = initial;
  }

  async *events(): AsyncGenerator<WatchEvent, void> {
    const deadline = performance.now() + this.#transport.retryMs;
    let connectMaxMs = FIRST_CONNECT_MAX_MS;
    for (let failures = 0; !this.#signal.aborted; ) {
      this.#isSynced = false;
      try {
        yield* this.#readConnection(connectMaxMs);
      } catch (caught) {
        const error = caught as Error;
        if (this.#signal.aborted) return;
        if (this.#position && error instanceof Refused && error.code === "position-of-another-store") {
          // The event keeps the invalid position, so a program that resumes from it gets the reset again.
          yield { kind: "reset", position: this.#position };
          this.#position = "";
          this.#wantsState = true;
          continue;
        }
        if (!this.#transport.mayPass(error, { hasBegun: this.#hasBegun })) throw error;
        if (!this.#hasBegun && performance.now() >= deadline) throw this.#transport.unavailable(error);
        if (this.#isSynced) failures = 0;
        connectMaxMs = this.#isSynced ? FIRST_CONNECT_MAX_MS : nextConnectMaxMs(connectMaxMs, error);
        this.#transport.onRetry(error);
        await sleep(pauseMs(failures++), this.#signal);
      }
    }
  }

  /** Returns only once the signal is aborted. */
  async *#readConnection(connectMaxMs: number): AsyncGenerator<WatchEvent, void> {
    const query = { prefix: this.#prefix, initial: this.#wantsState, values: true, markers: true };
    const headers = this.#position ? { "Last-Event-ID": this.#position } : undefined;
    const { body } = await this.#transport.send({ method: "GET", path: `${this.#path}/watch`, query, headers, connectMaxMs }, this.#signal);
    for await (const fields of events(body)) {
      // Only a commit's last event has an ID. The position in an event's data would skip the rest of its commit.
      const position = fields.id ?? this.#position;
      const event = await this.#eventOf(fields, position);
      // This follows the read of the value, so that the next connection repeats an event for which that failed.
      this.#position = position;
      this.#hasBegun ||= fields.id !== undefined;
      this.#isSynced ||= event?.kind === "synced";
      if (this.#signal.aborted) return;
      if (event) yield event;
    }
    throw connectionLost("the node ended the watch");
  }

  async #eventOf({ event = "message", data }: Fields, position: string): Promise<WatchEvent | undefined> {
    if (event === "synced") return { kind: "synced", position };
    if (event !== "message" || !data) return undefined;
    const { space, space_name: spaceName, name, heads, deleted, value: sent } = JSON.parse(data) as ChangeData;
    const document = { position, space, ...(spaceName && { spaceName }), name, heads };
    if (deleted) return { kind: "deleted", ...document };
    const value = sent ?? (await readOmittedValue(this.#transport, `/v1/spaces/${space}/docs/${encodeURIComponent(name)}`, heads.join()));
    // If the document is gone by now, a later event reports its deletion.
    return value && { kind: "changed", ...document, value };
  }
}
