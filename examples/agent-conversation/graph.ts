// An ordinary LangGraph agent that saves its conversations in PostgreSQL. It doesn't know about
// Holdfast.
import { MessagesAnnotation, START, StateGraph } from '@langchain/langgraph';
import { PostgresSaver } from '@langchain/langgraph-checkpoint-postgres';
import pg from 'pg';
import { model } from './model.ts';

export const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));

export const checkpointer = new PostgresSaver(pool);

export const graph = new StateGraph(MessagesAnnotation)
  .addNode('reply', async ({ messages }, { signal }) => ({
    messages: [await model.invoke(messages, { signal })],
  }))
  .addEdge(START, 'reply')
  .compile({ checkpointer });

/** Returns the messages in a conversation's latest checkpoint. */
export async function readConversation(thread: string): Promise<string[]> {
  const { values } = await graph.getState({ configurable: { thread_id: thread } });
  const { messages = [] }: Partial<typeof MessagesAnnotation.State> = values;
  return messages.map(({ text }) => text);
}
