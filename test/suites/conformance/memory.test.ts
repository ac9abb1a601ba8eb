import { describe, it } from 'vitest';
import { openMemory } from './fixture.ts';
import { runConformance } from './run.ts';

runConformance({ describe, it }, { name: 'memory', open: openMemory });
