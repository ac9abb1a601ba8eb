/** A worker's database connection, and the helpers that its stories share. */
import type pg from 'pg';
import { connect } from '../connect.ts';
import { onCommand, report } from '../parent.ts';
import type { Step, StoryId } from '../protocol.ts';
import { readAddresses } from '../settings.ts';

export const worker = process.argv[2]!;
const addresses = readAddresses();
export const { pool, holdfast } = await connect(worker, addresses);

let unprotectedStory: StoryId | undefined;
onCommand('unprotect', ({ story }) => {
  unprotectedStory = story;
});

export function isProtected(story: StoryId): boolean {
  return story !== unprotectedStory;
}

/** Returns a function that adds a step to the story's log. */
export function narrate(story: StoryId): (text: string, details?: Partial<Step>) => Promise<void> {
  return (text, details) =>
    report({ type: 'step', story, step: { atMs: Date.now(), worker, text, ...details } });
}

export async function callService(path: string, init: RequestInit): Promise<string> {
  const url = new URL(path, addresses.servicesUrl);
  url.searchParams.set('worker', worker);
  return await (await fetch(url, init)).text();
}

/** A transaction that Holdfast doesn't know about, which is what you'd write without it. */
export async function plainTransaction(
  write: (tx: pg.PoolClient) => Promise<unknown>,
): Promise<void> {
  const connection = await pool.connect();
  try {
    await connection.query('begin');
    await write(connection);
  } finally {
    // If the write failed, PostgreSQL turns this commit into a rollback.
    await connection.query('commit').finally(() => connection.release());
  }
}
