/** Opens the servers and stores that the commands for operators name. */

import { openEngine } from '../engine/open.ts';
import type { Kv } from '../kv/contract.ts';

/** The server or store that a command for operators uses. */
export function serverUrl(given: string | undefined): string {
  return given ?? process.env.HOLDFAST_URL ?? 'etcd://127.0.0.1:2379';
}

/** How long commands for operators wait for the answer of a server. */
export const SERVER_MS_MAX = 120_000;

/** `file:` or a plain path. */
export function isDirectory(url: string): boolean {
  return !/^[a-z][a-z0-9+.-]+:/i.test(url) || /^file:/i.test(url);
}

/** Does not create a missing directory, because its path may be mistyped. */
export function openExisting(url: string): Promise<Kv> {
  return isDirectory(url) ? openEngine(url, { create: false }) : openPatiently(url);
}

/** Uses a long timeout for a busy server, because an operator would only try again. */
export function openPatiently(url: string): Promise<Kv> {
  return openEngine(url, /^(etcd|postgres)/i.test(url) ? { callTimeout: SERVER_MS_MAX } : {});
}
