// Open conflicts, as a node reports them.

import type { Json } from "./json.js";

export interface ConflictValue {
  value?: Json;
  /** True if this side removed the value at the pointer, or the document if that is empty. */
  deleted: boolean;
  /** The writer's key and node name. */
  author: string;
  authorName?: string;
  /** Present if it was written with `wins`. */
  wins?: true;
}

/** A place in a document with concurrent values. The first is the one that a read shows. */
export interface Conflict {
  name: string;
  pointer: string;
  values: ConflictValue[];
  /** The number of values that the node left out because of their size. */
  more: number;
}

export interface ConflictItem {
  pointer: string;
  values: { value?: Json; author: string; author_name?: string; change?: string }[];
  more?: number;
}

export const parseConflict = (name: string, { pointer, values, more = 0 }: ConflictItem, wins: string[] = []): Conflict => ({
  name,
  pointer,
  values: values.map(({ value, author, author_name, change }) => ({
    value,
    deleted: value === undefined,
    author,
    authorName: author_name,
    ...(change !== undefined && wins.includes(change) && { wins: true }),
  })),
  more,
});
