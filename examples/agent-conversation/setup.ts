// Creates the checkpointer's tables.
import { checkpointer, pool } from './graph.ts';

await checkpointer.setup();
await pool.end();
