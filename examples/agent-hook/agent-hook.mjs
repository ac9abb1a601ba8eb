/**
 * Keeps coding agents that share files from editing the same one. README.md shows how to set it up.
 *
 * Agents run the hook before each edit. It locks the file, or renews that lock. The lock is detached, so that it outlives
 * this process. The hook keeps no other state.
 */
import { realpathSync } from 'node:fs';
import { homedir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, HoldfastError } from 'holdfast';

const STATE = process.env.XDG_STATE_HOME || join(homedir(), '.local', 'state');
/** The same locks as the command line uses. */
const LOCKS = process.env.HOLDFAST_URL ?? join(STATE, 'holdfast');
/** How long a file stays locked after an edit, unless the agent ends first. */
const TTL = '10m';
/** Agents time a hook out after 60 s and then edit anyway, so the hook must refuse earlier. */
const HOOK_TIMEOUT_MS = 40_000;
/** The timeout of a call to the engine. Shorter than `HOOK_TIMEOUT_MS`, so that the user sees the call's error. */
const CALL_TIMEOUT = '30s';
/** The only exit code with which agents refuse a tool call. They show the model what is on standard error. */
const REFUSED = 2;
const PREFIX = 'files/';

const NOT_LOCKED = 'File locking is unavailable, so the edit was not made. Tell the user.';
const NOT_RELEASED = 'The files of this agent session stay locked until their locks expire.';

async function main() {
  let event;
  const fail = (reason) => {
    const isSessionEnd = event !== undefined && toolInputOf(event) === undefined;
    console.error(`${reason}\n${isSessionEnd ? NOT_RELEASED : NOT_LOCKED}`);
    // At the end of an agent session, exit code 2 would keep the agent from finishing.
    return isSessionEnd ? 1 : REFUSED;
  };
  setTimeout(() => process.exit(fail('no answer in time')), HOOK_TIMEOUT_MS);
  try {
    event = await readEvent();
    const hf = await connect(LOCKS, { holder: holderOf(event), wait: CALL_TIMEOUT, log: () => {} });
    await handle(hf, event).finally(() => hf.close());
    return 0;
  } catch (error) {
    if (!HoldfastError.is(error, 'not-acquired')) return fail(error.message);
    console.error(error.message);
    return REFUSED;
  }
}

async function handle(hf, event) {
  const input = toolInputOf(event);
  if (input === undefined) return await releaseAll(hf);
  const paths = pathsIn(input).map((path) => resolveLinks(resolve(event.cwd ?? '', path)));
  // Checks all files first, and locks them in sorted order. Otherwise two agents could each hold a file that the other
  // needs.
  const files = [...new Set(paths)].sort();
  for (const path of files) await ownClaimOrThrow(hf, path);
  for (const path of files) await lockFile(hf, path);
}

/** The names of the fields differ between agents. The event at the end of a session has no input. */
function toolInputOf({ tool_input, toolArgs }) {
  return tool_input ?? toolArgs;
}

/** Some agents leave the pipe open, so this does not wait for its end. */
async function readEvent() {
  let input = '';
  for await (const part of process.stdin.setEncoding('utf8')) {
    input += part;
    if (!input.trimEnd().endsWith('}')) continue;
    try {
      return JSON.parse(input);
    } catch {
      // The rest has not arrived yet.
    }
  }
  throw new Error('there is no JSON on standard input.');
}

/** The holder name is the id of the agent session, or `session/agent` for a subagent. */
function holderOf({ session_id, sessionId, conversation_id, agent_id }) {
  const session = session_id ?? sessionId ?? conversation_id;
  if (!session) throw new Error('the event has no session_id.');
  return agent_id ? `${session}/${agent_id}` : session;
}

function isSelfOrSubagent(candidate, parent) {
  return `${candidate}/`.startsWith(`${parent}/`);
}

const PATH_FIELD = /^(file|notebook|target)?_?(path|file)s?$/i;
const PATCH_LINE = /^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.+)$/gm;

/** Returns the files that a tool call names: in path fields, or in patch headers within any other string. */
function pathsIn(input, field = '') {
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
function resolveLinks(path) {
  try {
    return realpathSync(path);
  } catch {
    const parent = dirname(path);
    return parent === path ? path : join(resolveLinks(parent), basename(path));
  }
}

function lockOf(hf, path) {
  return hf.lock(PREFIX + path.replaceAll('\\', '/').replace(/^\//, ''));
}

/**
 * Returns the claim of this agent, or of its parent agent, or `undefined` if the file is free.
 * Errors: `not-acquired` if another agent has the file.
 */
async function ownClaimOrThrow(hf, path) {
  const { holder: claim } = await lockOf(hf, path).inspect({ wait: CALL_TIMEOUT });
  if (!claim || isSelfOrSubagent(hf.identity.holder, claim.holder)) return claim;
  throw new HoldfastError('not-acquired', heldByOtherText(path, claim));
}

/** Errors: `not-acquired` if another agent has the file. */
async function lockFile(hf, path) {
  for (;;) {
    const claim = await ownClaimOrThrow(hf, path);
    if (claim?.holder === hf.identity.holder) {
      if (await renew(hf, claim.session)) return;
      continue;
    }
    // The parent agent holds the file. Its lock is released, so that this subagent can take it.
    if (claim) await release(hf, claim.session);
    const grant = await tryAcquire(lockOf(hf, path));
    if (!grant) continue;
    await grant.detach({ ttl: TTL, wait: CALL_TIMEOUT });
    return;
  }
}

/** Like `lock.tryAcquire`, but returns `undefined` for the error `unavailable`, so that the caller tries again. */
async function tryAcquire(lock) {
  try {
    return await lock.tryAcquire();
  } catch (error) {
    if (HoldfastError.is(error, 'unavailable')) return undefined;
    throw error;
  }
}

/** Returns false if the session has ended. */
async function renew({ engine }, session) {
  try {
    await untilAnswered(() => engine.renew(session));
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'session-lost')) return false;
    throw error;
  }
}

/** Releases a detached lock by ending its session, which no other lock shares. */
function release({ engine }, session) {
  return untilAnswered(() => engine.end(session));
}

/** Releases the locks of this agent and of its subagents. */
async function releaseAll(hf, after) {
  const { items, hasMore } = await untilAnswered(() =>
    hf.engine.queues({ prefix: PREFIX, after, limit: 1_000 }),
  );
  for (const claim of items.flatMap(({ holders }) => holders)) {
    if (isSelfOrSubagent(claim.holder, hf.identity.holder)) await release(hf, claim.session);
  }
  if (hasMore) await releaseAll(hf, items.at(-1).name);
}

/** Unlike the client, an engine does not repeat a request, as when a directory gets a new owner. */
async function untilAnswered(request) {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      if (!HoldfastError.is(error, 'unavailable')) throw error;
    }
    await sleep(50);
  }
}

/** Written for a language model, which knows nothing of locks, and may look for a way around a refusal. */
function heldByOtherText(path, { holder = 'unknown', ttlLeftMs = 0 }) {
  const until = new Date(Date.now() + ttlLeftMs).toISOString().slice(11, 16);
  return `Another agent is editing ${path} (session ${holder}), so your edit was not made. The file is locked until ${until} UTC, or until that session ends; each further edit by that agent extends the lock. Do not change the file in another way. Go on with other work and retry this edit later. Read the file again first, because it will have changed. If nothing else is left to do, wait a minute before each attempt. If the file stays locked, tell the user.`;
}

process.exit(await main());
