/** Runs the conformance suite on the memory store. The other stores have their own files. */
import { describe, it } from 'vitest';
import { runConformance } from './kv/conformance/run.ts';
import { openMemory } from './kv/fixtures.ts';

runConformance(
  { describe, it },
  {
    name: 'memory',
    open: openMemory,
    skip: [{ reason: 'a memory store ends with its process', needs: ['reopen'] }],
  },
);
