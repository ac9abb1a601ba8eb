/** A process of the experiment `chaos`. */
import { serve } from './service.ts';

await serve();
process.disconnect();
