import type { Client } from '../client/client.ts';
import type { Grant } from '../client/grant.ts';
import { transact } from '../client/recipes/transact.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { reservedKey } from '../model/names.ts';

/** The interface that `node-cron` expects. A key is `<name of the task>:<moment>`. @beta */
export interface NodeCronCoordinator {
  shouldRun(key: string, ttlMs: number): Promise<boolean>;
  onComplete(key: string): Promise<void>;
  /** The grant under which a task runs now, for guards and fencing tokens. */
  grant(task: string): Grant;
}

/** Clocks may differ by this much. */
const AHEAD_MS_MAX = 60_000;
/** Each try takes up to 2 s. Together they outlast the takeover of a directory whose owner is blocked. */
const TRIES_MAX = 5;
const KEY = /^(.+):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s;

/** A run in this process, from the request to start it until its end. */
interface Run {
  readonly key: string;
  grant?: Grant;
}

/** @beta */
export function nodeCron(client: Client): NodeCronCoordinator {
  const runs = new Map<string, Run>();
  return {
    async shouldRun(key) {
      const { task, moment } = parse(key);
      // A run may outlive its lock. If a second run started here, the old run would get the new grant.
      if (runs.has(task)) return false;
      const run: Run = { key };
      runs.set(task, run);
      try {
        const grant = await start(client, task, moment);
        if (grant) run.grant = grant;
      } finally {
        if (!run.grant) runs.delete(task);
      }
      return run.grant !== undefined;
    },
    async onComplete(key) {
      const { task } = parse(key);
      const run = runs.get(task);
      if (run?.key !== key) return;
      runs.delete(task);
      await run.grant?.release();
    },
    grant(task) {
      const grant = runs.get(task)?.grant;
      if (grant) return grant;
      const message = `the task "${task}" does not run in this process; is it distributed?`;
      throw new HoldfastError('grant-lost', message);
    },
  };
}

/** Returns undefined if the task runs in another process, or has run at this moment or later. */
async function start(client: Client, task: string, moment: string): Promise<Grant | undefined> {
  const grant = await tryLock(client, task);
  if (!grant) return undefined;
  let isFirst = false;
  try {
    isFirst = await transact(client.context, async (transaction) => {
      const lastRunKey = reservedKey('node-cron', task);
      transaction.require(grant);
      const last = await transaction.get(lastRunKey);
      // ISO timestamps sort chronologically as strings.
      if (last && last.value >= moment) {
        checkClocks(last.value, moment, client.context.namespace + lastRunKey);
        return false;
      }
      transaction.put(lastRunKey, moment);
      return true;
    });
  } finally {
    if (!isFirst) await grant.release();
  }
  return isFirst ? grant : undefined;
}

/** Retries, because `node-cron` skips the tick after an error. A short outage would lose the tick in all processes. */
async function tryLock(client: Client, task: string): Promise<Grant | undefined> {
  for (let tries = 1; ; tries++) {
    try {
      return await client.lock(task).tryAcquire();
    } catch (error) {
      if (tries === TRIES_MAX || !HoldfastError.is(error, 'unavailable')) throw error;
    }
  }
}

/** Throws if the last run is far in the future, so that `node-cron` logs why it skips the task. */
function checkClocks(last: string, moment: string, lastRunKey: string): void {
  if (Date.parse(last) <= Date.parse(moment) + AHEAD_MS_MAX) return;
  const message = `the task does not run until ${last}: the clock of a process was ahead, or that of this machine is behind. Correct it, and then delete the moment of the last run: holdfast kv del '${lastRunKey}'`;
  throw invalidArgument(message);
}

function parse(key: string): { readonly task: string; readonly moment: string } {
  const [, task, moment] = KEY.exec(key) ?? [];
  if (task && moment) return { task, moment };
  const message = `${JSON.stringify(key)} names no task: give it a name, the same in all processes`;
  throw invalidArgument(message);
}
