// Sends one message, as a replica would for a request: node chat.ts THREAD MESSAGE
import { pool } from './graph.ts';
import { holdfast, takeTurn } from './turns.ts';

const [thread = 'trip', content = 'Hello'] = process.argv.slice(2);

console.log(`receives "${content}"`);
try {
  const { messages } = await takeTurn(thread, { id: crypto.randomUUID(), role: 'user', content });
  console.log(`replies "${messages.at(-1)!.text}"`);
} catch (error) {
  console.log(`can't finish the turn: ${(error as Error).message}`);
}
await holdfast.close();
await pool.end();
