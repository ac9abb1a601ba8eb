/** Runs the conformance suite on the memory engine. The other engines have their own files. */
import { describe, it } from 'vitest';
import { runConformance } from '../../../test/suites/kv/conformance/run.ts';
import { openMemory } from '../../../test/suites/kv/fixtures.ts';

runConformance(
  { describe, it },
  {
    name: 'memory',
    open: openMemory,
    skip: [{ reason: 'a memory engine ends with its process', needs: ['reopen'] }],
  },
);
