/**
 * Runs the conformance suite on the file store, which is closed and reopened where a case requires
 * it.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, it } from 'vitest';
import { runConformance } from './kv/conformance/run.ts';
import { openFileIn } from './kv/fixtures.ts';

const folder = mkdtempSync(join(tmpdir(), 'holdfast-conformance-'));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

runConformance({ describe, it }, { name: 'file', open: openFileIn(folder) });
