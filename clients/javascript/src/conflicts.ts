// Open conflicts, as a node reports them.

import type { Json } from "./json.js";

export interface ConflictValue {
  value?: Json;
  /** True if this side removed the value at the pointer, or the document if that is empty. */
  deleted: boolean;
  /** The writer's key and node name. */
  author: string;
  authorName?: string;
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
  values: { value?: Json; author: string; author_name?: string }[];
  more?: number;
}

export const parseConflict = (name: string, { pointer, values, more = 0 }: ConflictItem): Conflict => ({
  name,
  pointer,
  values: values.map(({ value, author, author_name }) => ({ value, deleted: value === undefined, author, authorName: author_name })),
  more,
});
