/** redlock 5. Its package does not export its types, so it borrows those of the adapter. */
import { createRequire } from 'node:module';
import type * as adapter from '../../packages/holdfast/src/integrations/redlock/index.ts';

const require = createRequire(import.meta.url);

export const realRedlock: Omit<typeof adapter, 'Redlock'> = require('redlock5');
