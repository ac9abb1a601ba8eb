/** A worker process for `prove chaos`. */
import { serve } from './service.ts';

await serve();
process.disconnect!();
