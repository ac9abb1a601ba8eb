/**
 * `holdfast agent-hook`: keeps coding agents that share files from editing the same one.
 *
 * Agents run the hook before each edit. It locks the file, or renews that lock. The lock is detached, so that it outlives
 * this process. The hook keeps no other state.
 */
import { realpathSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { systemClock as clock } from '../../base/node/system.ts';
import type { Client } from '../../client.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { LeaseId } from '../../model/transaction.ts';
import type { Grant } from '../../recipes/grant.ts';
import type { ClaimStatus } from '../../recipes/line/inspect.ts';
import type { Lock } from '../../recipes/lock.ts';
import { CLIENT_OPTIONS, type ClientValues, openClient, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';
import { readLocks } from './list-locks.ts';

const TTL = '10m';
/** Agents time a hook out after 60 s and then edit anyway, so the hook must refuse earlier. */
const HOOK_TIMEOUT_MS = 40_000;
/** The timeout of a call to the authority. Shorter than `HOOK_TIMEOUT_MS`, so that the user sees the call's error. */
const CALL_TIMEOUT = '30s';
/** The only exit code with which agents refuse a tool call. They show the model what is on standard error. */
const REFUSED = 2;
const PREFIX = 'files/';

export const command: Command = {
  about: 'keep coding agents from editing the same file',
  usage: `holdfast agent-hook: keep coding agents from editing the same file

  holdfast agent-hook                                   run by agents; docs/agents.md shows how to configure them

  --ttl DURATION    how long a file stays locked after an edit, unless the agent ends first         (${TTL})
${URL_USAGE}

Reads the event of a hook from standard input, as JSON. Before a tool call, it locks the files that the call names, or refuses the
call with exit code ${REFUSED} and the reason on standard error. At the end of an agent session, it releases them.`,
  async run(args) {
    let event: HookEvent | undefined;
    const fail = (reason: string): number => {
      const isSessionEnd = event !== undefined && toolInputOf(event) === undefined;
      console.error(`holdfast: ${reason}\n${isSessionEnd ? NOT_RELEASED : NOT_LOCKED}`);
      // At the end of an agent session, exit code 2 would keep the agent from finishing.
      return isSessionEnd ? 1 : REFUSED;
    };
    const cancelLimit = clock.wakeAt(clock.now() + HOOK_TIMEOUT_MS, () =>
      process.exit(fail(`no answer in ${HOOK_TIMEOUT_MS / 1_000} s`)),
    );
    try {
      // The event is read before the options, because `fail` needs it to choose the exit code.
      event = process.stdin.isTTY ? undefined : await readEvent();
      const { values } = parseArgs({ args: [...args], options: CLIENT_OPTIONS });
      if (!event) throw invalidArgument('there is no JSON on standard input.');
      await handle(event, values);
      return 0;
    } catch (error) {
      const { message } = HoldfastError.from(error);
      if (!HoldfastError.is(error, 'not-acquired')) return fail(message);
      console.error(`holdfast: ${message}`);
      return REFUSED;
    } finally {
      cancelLimit();
    }
  },
};

const NOT_LOCKED = 'File locking is unavailable, so the edit was not made. Tell the user.';
const NOT_RELEASED = 'The files of this agent session stay locked until their locks expire.';

async function handle(event: HookEvent, { url, ttl = TTL }: ClientValues): Promise<void> {
  const holder = holderOf(event);
  await using hf = await openClient({ url, wait: CALL_TIMEOUT }, { holder });
  const input = toolInputOf(event);
  if (input === undefined) return await releaseAll(hf, holder);
  const paths = pathsIn(input).map((path) => resolveLinks(resolve(event.cwd ?? '', path)));
  // Checks all files first, and locks them in sorted order. Otherwise two agents could each hold a file that the other
  // needs.
  const files = [...new Set(paths)].sort();
  for (const path of files) await ownClaimOrThrow(hf, path);
  for (const path of files) await lockFile(hf, path, ttl);
}

/** The fields that we read. Their names differ between agents. */
interface HookEvent {
  readonly session_id?: string;
  readonly sessionId?: string;
  readonly conversation_id?: string;
  /** Set only in the events of a subagent, including its stop event. */
  readonly agent_id?: string;
  readonly cwd?: string;
  /** Absent at the end of an agent session. */
  readonly tool_input?: unknown;
  readonly toolArgs?: unknown;
}

function toolInputOf({ tool_input, toolArgs }: HookEvent): unknown {
  return tool_input ?? toolArgs;
}

/** Some agents leave the pipe open, so this does not wait for its end. */
async function readEvent(): Promise<HookEvent | undefined> {
  let input = '';
  for await (const part of process.stdin.setEncoding('utf8')) {
    input += part;
    if (!input.trimEnd().endsWith('}')) continue;
    try {
      return JSON.parse(input) as HookEvent;
    } catch {
      // The rest has not arrived yet.
    }
  }
  return undefined;
}

/** The holder name is the id of the agent session, or `session/agent` for a subagent. */
function holderOf({ session_id, sessionId, conversation_id, agent_id }: HookEvent): string {
  const session = session_id ?? sessionId ?? conversation_id;
  if (!session) throw invalidArgument('the event has no session_id.');
  return agent_id ? `${session}/${agent_id}` : session;
}

function isSelfOrSubagent(candidate: string | undefined, parent: string | undefined): boolean {
  return `${candidate}/`.startsWith(`${parent}/`);
}

const PATH_FIELD = /^(file|notebook|target)?_?(path|file)s?$/i;
const PATCH_LINE = /^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.+)$/gm;

/** Returns the files that a tool call names: in path fields, or in patch headers within any other string. */
export function pathsIn(input: unknown, field = ''): string[] {
  if (typeof input === 'string') {
    if (PATH_FIELD.test(field)) return [input];
    // Some agents send the arguments as text.
    if (field === '' && input.startsWith('{')) return pathsIn(JSON.parse(input));
    return [...input.matchAll(PATCH_LINE)].map(([, path = '']) => path.trim());
  }
  if (typeof input !== 'object' || input === null) return [];
  const isList = Array.isArray(input);
  return Object.entries(input).flatMap(([name, value]) => pathsIn(value, isList ? field : name));
}

/** Resolves symbolic links, so that each file has exactly one name. The file need not exist yet. */
function resolveLinks(path: string): string {
  try {
    return realpathSync(path);
  } catch {
    const parent = dirname(path);
    return parent === path ? path : join(resolveLinks(parent), basename(path));
  }
}

function lockOf(hf: Client, path: string): Lock {
  return hf.lock(PREFIX + path.replaceAll('\\', '/').replace(/^\//, ''));
}

/**
 * Returns the claim of this agent, or of its parent agent, or `undefined` if the file is free.
 * Errors: `not-acquired` if another agent has the file.
 */
async function ownClaimOrThrow(hf: Client, path: string): Promise<ClaimStatus | undefined> {
  const { holder: claim } = await lockOf(hf, path).inspect({ wait: CALL_TIMEOUT });
  if (!claim || isSelfOrSubagent(hf.identity.holder, claim.holder)) return claim;
  throw new HoldfastError('not-acquired', heldByOtherText(path, claim));
}

/** Errors: `not-acquired` if another agent has the file. */
async function lockFile(hf: Client, path: string, ttl: string): Promise<void> {
  for (;;) {
    const claim = await ownClaimOrThrow(hf, path);
    if (claim?.holder === hf.identity.holder) {
      if (await renew(hf, claim.lease)) return;
      continue;
    }
    // The parent agent holds the file. Its lock is released, so that this subagent can take it.
    if (claim) await release(hf, claim.lease);
    const grant = await tryAcquire(lockOf(hf, path));
    if (!grant) continue;
    await grant.detach({ ttl, wait: CALL_TIMEOUT });
    return;
  }
}

/** Like `lock.tryAcquire`, but returns `undefined` for the error `unavailable`, so that the caller tries again. */
async function tryAcquire(lock: Lock): Promise<Grant | undefined> {
  try {
    return await lock.tryAcquire();
  } catch (error) {
    if (HoldfastError.is(error, 'unavailable')) return undefined;
    throw error;
  }
}

/** Returns false if the lease has ended. */
async function renew({ engine }: Client, lease: LeaseId): Promise<boolean> {
  try {
    await engine.keepAlive(lease);
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'lease-not-found')) return false;
    throw error;
  }
}

/** Releases a detached lock by revoking its lease, which no other lock shares. */
async function release({ engine }: Client, lease: LeaseId): Promise<void> {
  try {
    await engine.revokeLease(lease);
  } catch (error) {
    if (!HoldfastError.is(error, 'lease-not-found')) throw error;
  }
}

/** Releases the locks of `holder` and of its subagents. */
async function releaseAll(hf: Client, holder: string): Promise<void> {
  for (const { holders } of await readLocks(hf.engine, PREFIX)) {
    for (const { record, lease } of holders) {
      if (isSelfOrSubagent(record.holder, holder)) await release(hf, lease);
    }
  }
}

/** Written for a language model, which knows nothing of locks, and may look for a way around a refusal. */
function heldByOtherText(path: string, { holder = 'unknown', ttlLeftMs = 0 }: ClaimStatus): string {
  const until = new Date(clock.wall() + ttlLeftMs).toISOString().slice(11, 16);
  return `Another agent is editing ${path} (session ${holder}), so your edit was not made. The file is locked until ${until} UTC, or until that session ends; each further edit by that agent extends the lock. Do not change the file in another way. Go on with other work and retry this edit later. Read the file again first, because it will have changed. If nothing else is left to do, wait a minute before each attempt. If the file stays locked, tell the user.`;
}
