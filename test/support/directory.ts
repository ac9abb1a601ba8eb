/** Helpers for testing a shared directory. They clean up when the test finishes. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import type {
  Backend,
  Operation,
  Result,
  SessionRequest,
} from '../../packages/holdfast/src/backend/contract.ts';
import { DirectoryBackend } from '../../packages/holdfast/src/backend/directory/backend.ts';

export const SESSION: SessionRequest = {
  ttlMs: 60_000,
  life: 'process',
  by: { holder: 'test', host: 'here', pid: 1 },
  namespace: '',
};

export function temporaryDirectory(): string {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-directory-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true, maxRetries: 5 }));
  return path;
}

export async function member(
  ...args: Parameters<typeof DirectoryBackend.open>
): Promise<DirectoryBackend> {
  const backend = await DirectoryBackend.open(...args);
  onTestFinished(() => backend.close());
  return backend;
}

export function lockRequest(name: string): Operation {
  return { type: 'request', id: 1, names: [name], mode: 'exclusive', wait: true };
}

/** Writes a record using a separate session. */
export async function put(
  backend: Backend,
  key: string,
  value: string | null = '',
): Promise<Result> {
  const { id: session } = await backend.open(SESSION);
  const write: Operation = { type: 'write', expect: [], holds: [], changes: [{ key, value }] };
  const [result] = await backend.apply({ session, number: 1, operations: [write] });
  await backend.end(session);
  return result!;
}

/** Returns the version of each record, by key. */
export async function versions(backend: Backend): Promise<Map<string, number>> {
  const { items } = await backend.records({ prefix: '', limit: Number.POSITIVE_INFINITY });
  return new Map(items.map(({ key, version }) => [key, version]));
}
