/** `holdfast doctor`: looks for what keeps locks, guards and jobs from working, and says what to do. */
import { existsSync } from 'node:fs';
import type { LockClient } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { VERSION } from '../../model/version.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { indent } from '../jobs/print.ts';
import { CommandStores, DATABASE_OPTION } from '../jobs/stores.ts';
import { table } from '../locks/list-locks.ts';
import { NAMESPACE_OPTION, URL_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { isDirectory, isRedis } from '../stores.ts';
import { checkClock } from './clock.ts';
import { checkDirectory } from './directory.ts';
import { type Finding, fault, ok, warning } from './finding.ts';
import type { FreshGrant } from './guards.ts';
import { checkPostgres } from './postgres.ts';
import { checkRedis } from './redis.ts';
import { checkTrouble } from './trouble.ts';

const WAIT = '10s';
const CYCLES = 10;
/** With slower cycles, renewals come too late for the default TTL of 10 s. */
const CYCLE_MS_MAX = 2_000;

const DIRECTORY_ADVICE = 'no lock can be acquired there until this is solved';
const ABSENCE_ADVICE = 'a store is made by the first program that uses it, never by this command';
const SERVER_ADVICE =
  'is the server running, and the address in --url or HOLDFAST_URL right? May this user acquire locks?';

export const command = new Command('doctor')
  .description(`find out why locks, guards or jobs do not work, and what to do

  holdfast doctor
  holdfast doctor --url etcd://10.0.0.1:2379
  holdfast doctor --database mysql://app@db/shop

Checks versions, clock, disk, file system, connection poolers, latency, the guard of a PostgreSQL, and what a Redis can forget. It also
finds deadlocks, hot locks, long waits, refused writes, failing and overdue schedules, stalled and failed jobs, and effects in doubt. A state is
"ok", "warning" or "fault". Whatever needs a person is a fault, and then the exit code is ${EXIT.unavailable}.`)
  .option(...NAMESPACE_OPTION)
  .option('--json', 'print an array: [{"check":"disk","state":"ok","text":"…"}]')
  .option(...DATABASE_OPTION)
  .option(...URL_OPTION)
  .handle(async (values) => {
    await using stores = new CommandStores({ ...values, waitTimeout: WAIT });
    const findings = await examine(stores);
    const rows = findings.map(({ state, check, text }) => [state, check, text]);
    printResult(values.json, [...table(rows), ...listSteps(findings)], findings);
    return findings.some(({ state }) => state === 'fault') ? EXIT.unavailable : 0;
  });

/** Each advice once, with the commands of all its findings. */
function listSteps(findings: readonly Finding[]): string[] {
  const steps = new Map<string, string[]>();
  for (const { check, advice, commands = [] } of findings) {
    const step = `${check}: ${advice}`;
    if (advice) steps.set(step, [...(steps.get(step) ?? []), ...commands]);
  }
  return [...steps].flatMap(([step, commands]) => ['', step, ...indent([...new Set(commands)])]);
}

async function examine(stores: CommandStores): Promise<Finding[]> {
  const version = ok('version', `holdfast ${VERSION}, Node.js ${process.versions.node}`);
  const { locks, findings } = await checkBackend(stores);
  const troubles = await checkTrouble(stores, locks);
  if (findings.length > 0) return [version, ...findings, ...troubles];
  if (troubles.length === 0)
    return [version, fault('locks', stores.explainAbsence().message, ABSENCE_ADVICE)];
  const why = stores.backendName ? `${stores.backendName} keeps none` : 'no backend is named';
  return [version, ok('locks', `not checked, because ${why} (--url)`), ...troubles];
}

/** Has no findings if there is no backend. Returns the client if the backend works. */
async function checkBackend(
  stores: CommandStores,
): Promise<{ locks?: LockClient; findings: Finding[] }> {
  const { backendUrl: url } = stores;
  const findings: Finding[] = [];
  if (url === undefined) return { findings };
  // Checks the disk and the file system first, because they may explain why the store cannot be opened.
  if (isDirectory(url) && existsSync(pathOf(url))) findings.push(...checkDirectory(pathOf(url)));
  try {
    const locks = await stores.findClient();
    if (!locks) return { findings };
    findings.push(ok('locks', `read from ${stores.backendName}`));
    if (/^etcd\S*:/i.test(url))
      findings.push(...(await (await import('./server.ts')).checkServer(url)));
    // Before the first lock, because a full Redis grants none.
    if (isRedis(url)) findings.push(...(await checkRedis(url, locks.backend.properties.warning)));
    const { latency, grant } = await measure(locks);
    findings.push(latency);
    if (isDirectory(url)) findings.push(checkClock(undefined));
    else if (/^postgres/i.test(url)) findings.push(...(await checkPostgres(url, grant)));
    return { locks, findings };
  } catch (error) {
    const serverAdvice = HoldfastError.is(error, 'unsupported') ? error.message : SERVER_ADVICE;
    const advice = isDirectory(url) ? DIRECTORY_ADVICE : serverAdvice;
    findings.push(fault('locks', HoldfastError.from(error).message, advice));
  }
  return { findings };
}

/** Acquires and releases a lock of its own. */
async function measure(locks: LockClient): Promise<{ latency: Finding; grant: FreshGrant }> {
  const times: number[] = [];
  let grant: FreshGrant;
  do {
    const beganMs = performance.now();
    const held = await locks.acquire(`holdfast-doctor/${process.pid}`);
    grant = { token: held.token, backendId: held.backendId };
    await held.release();
    times.push(performance.now() - beganMs);
  } while (times.length < CYCLES);
  times.sort((a, b) => a - b);
  const [median = 0, worst = 0] = [times[CYCLES / 2], times.at(-1)];
  const text = `a lock is acquired and released in ${median.toFixed(1)} ms, at worst ${worst.toFixed(1)} ms`;
  const advice =
    'locks may be lost while their holder works: set a longer ttl, or find out what keeps the disk or the network busy';
  const latency = worst > CYCLE_MS_MAX ? warning('latency', text, advice) : ok('latency', text);
  return { latency, grant };
}
