/** Shortens the payloads and results that are too large to show on a page or in a terminal. */
import { utf8 } from '../base/bytes.ts';

const WHOLE_BYTES_MAX = 64 * 1_024;
const EXCERPT_LENGTH = 2_000;

export interface Excerpt {
  /** The start of the value's JSON. */
  readonly text: string;
  /** The size of the whole value's JSON. */
  readonly sizeBytes: number;
}

/** Returns `undefined` if the value is small enough to show in full. */
export function excerptIfLarge(value: unknown): Excerpt | undefined {
  const json = JSON.stringify(value) ?? '';
  const sizeBytes = utf8(json).length;
  if (sizeBytes <= WHOLE_BYTES_MAX) return undefined;
  return { text: `${json.slice(0, EXCERPT_LENGTH).toWellFormed()}…`, sizeBytes };
}

/** Formats the size of the whole value, as in `4.0 MiB` or `70 KiB`. */
export function formatSize({ sizeBytes }: Excerpt): string {
  const kibibytes = Math.round(sizeBytes / 1_024);
  return kibibytes < 1_024 ? `${kibibytes} KiB` : `${(kibibytes / 1_024).toFixed(1)} MiB`;
}
