// Runs one turn of a conversation at a time, across all replicas. If a replica loses the
// conversation's lock, it can't save any more checkpoints.
import { followQueries } from 'holdfast/follow';
import { createHoldfast } from 'holdfast/postgres';
import { graph, pool } from './graph.ts';

export const holdfast = await createHoldfast(pool, { follow: followQueries() });

type Message = { id: string; role: 'user'; content: string };

export function takeTurn(thread: string, message: Message) {
  return holdfast.follow(`conversations/${thread}`, ({ signal }) =>
    graph.invoke(
      { messages: [message] },
      { configurable: { thread_id: thread }, durability: 'sync', signal },
    ),
  );
}

export function streamTurn(thread: string, message: Message, send: (text: string) => void) {
  return holdfast.follow(`conversations/${thread}`, async ({ signal }) => {
    const stream = await graph.stream(
      { messages: [message] },
      { configurable: { thread_id: thread }, durability: 'sync', signal, streamMode: 'messages' },
    );
    for await (const [chunk] of stream) send(chunk.text);
  });
}
