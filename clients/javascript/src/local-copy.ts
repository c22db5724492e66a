// A follower's values, and the updates that it holds back until they form a whole state. It does no I/O.

import type { ChangeData } from "./events.js";
import { areEqual, type JsonObject } from "./json.js";

/** A version of a document, or its deletion. */
export interface Version {
  /** The route of its space, and its name there. */
  spacePath: string;
  document: string;
  heads: string[];
}

export interface Update {
  /** Absent for a deletion. */
  value?: JsonObject;
  /** Comma-separated, and the document's route for conflicts. Both are absent for an entry or a deletion. */
  heads?: string;
  conflictsPath?: string;
  /** Absent for an entry, and for a document that an initial state lacks. */
  version?: Version;
}

export interface Applied extends Update {
  name: string;
  previous?: JsonObject;
}

export class LocalCopy {
  readonly values = new Map<string, JsonObject>();
  /** The position from which a watch can continue the values. */
  position?: string;
  /** Counts the changes of the values. It is 0 until the first state. */
  version = 0;
  isWhole = true;
  readonly #heads = new Map<string, string>();
  readonly #entries = new Set<string>();
  readonly #staged = new Map<string, Update>();
  /** Names that are gone unless the current watch sends them again. */
  #unconfirmed = new Set<string>();
  readonly #labels = new Map<string, string>();

  /** A resumed watch resends the live entries, and a new one everything. */
  beginWatch(): void {
    this.#staged.clear();
    this.#unconfirmed = new Set(this.position ? this.#entries : this.values.keys());
    if (!this.position) this.#labels.clear();
  }

  /** Returns the document's name, after that of its space if the watch has a pattern. */
  nameOf({ space, space_name: label, name }: ChangeData): string {
    if (label && !this.#labels.has(space)) {
      // The names of spaces are not unique.
      this.#labels.set(space, [...this.#labels.values()].includes(label) ? `${label}@${space.slice(0, 8)}` : label);
    }
    return this.#labels.has(space) ? `${this.#labels.get(space)}/${name}` : name;
  }

  stage(name: string, update: Update): void {
    this.#staged.set(name, update);
    this.#unconfirmed.delete(name);
  }

  takeStaged(): Map<string, Update> {
    const staged = new Map(this.#staged);
    this.#staged.clear();
    return staged;
  }

  stageRemovalOfUnconfirmed(): void {
    for (const name of this.#unconfirmed) this.stage(name, {});
  }

  /** Applies the staged updates. Returns those with a new value or new heads, but none for the first state. */
  publish(position: string | undefined, isWhole = true): Applied[] {
    const applied: Applied[] = [];
    const isFirst = this.version === 0;
    let differs = isFirst || isWhole !== this.isWhole;
    for (const [name, update] of this.#staged) {
      const previous = this.values.get(name);
      const isNew = !areEqual(previous, update.value);
      differs ||= isNew;
      if (!isFirst && (isNew || update.heads !== this.#heads.get(name))) applied.push({ ...update, name, previous });
      this.#store(name, update);
    }
    this.#staged.clear();
    this.position = position;
    this.isWhole = isWhole;
    if (differs) this.version++;
    return applied;
  }

  #store(name: string, { value, heads }: Update): void {
    if (value) this.values.set(name, value);
    else this.values.delete(name);
    if (heads) this.#heads.set(name, heads);
    else this.#heads.delete(name);
    if (value && !heads) this.#entries.add(name);
    else this.#entries.delete(name);
  }
}
