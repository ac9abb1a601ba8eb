// Prints a conversation as the checkpointer has it: node history.ts THREAD
import { pool, readConversation } from './graph.ts';

for (const text of await readConversation(process.argv[2] ?? 'trip')) console.log(text);
await pool.end();
