/** Loads the real redlock 5. Its package doesn't export its types, so we use our adapter's. */
import { createRequire } from 'node:module';
import type * as adapter from '../../packages/holdfast/src/integrations/redlock/index.ts';

const require = createRequire(import.meta.url);

export const realRedlock: Omit<typeof adapter, 'Redlock'> = require('redlock5');
