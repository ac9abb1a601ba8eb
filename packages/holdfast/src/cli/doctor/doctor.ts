/** `holdfast doctor`: diagnoses problems with locks, guards, and jobs, and suggests fixes. */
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
import { isDirectory, isEtcd, isMysqlOrMongo, isRedis } from '../stores.ts';
import { checkClock } from './clock.ts';
import { checkDirectory } from './directory.ts';
import { checkEtcd } from './etcd.ts';
import { type Finding, fault, ok, toFinding, warning } from './finding.ts';
import type { FreshGrant } from './guards.ts';
import { checkPostgres } from './postgres.ts';
import { checkRedis } from './redis.ts';
import { checkTrouble } from './trouble.ts';

const WAIT = '10s';
const CYCLES = 10;
/**
 * If acquiring and releasing takes longer than this, renewals will be too slow for the default
 * 10-second TTL.
 */
const CYCLE_MS_MAX = 2_000;

const DIRECTORY_ADVICE = "Locks can't be acquired in this directory until you fix this.";
const ABSENCE_ADVICE =
  'This command never creates a store. The first program that uses the store does.';
const SERVER_ADVICE =
  'Check that the server is running, that --url or HOLDFAST_URL is correct, and that this user is allowed to acquire locks.';

export const command = new Command('doctor')
  .description(`Diagnose problems with locks, guards, and jobs

  holdfast doctor
  holdfast doctor --url etcd://10.0.0.1:2379
  holdfast doctor --database mysql://app@db/shop

Checks your setup: versions, clock skew, disk space, file system, connection poolers, latency, the PostgreSQL guard, and whether
Redis can lose data. It also looks for deadlocks, hot locks, long waits, rejected writes, failing leaders, failing or overdue
schedules, stalled or failed jobs, and effects in doubt (external calls whose outcome is unknown).

Each check reports "ok", "warning", or "fault". A fault needs manual intervention, and makes the command exit with ${EXIT.unavailable}.`)
  .option(...NAMESPACE_OPTION)
  .option('--json', 'Output JSON, such as [{"check":"disk","state":"ok","text":"…"}]')
  .option(...DATABASE_OPTION)
  .option(...URL_OPTION)
  .handle(async (values) => {
    await using stores = new CommandStores({ ...values, waitTimeout: WAIT });
    const findings = await examine(stores);
    const rows = findings.map(({ state, check, text }) => [state, check, text]);
    printResult(values.json, [...table(rows), ...listSteps(findings)], findings);
    return findings.some(({ state }) => state === 'fault') ? EXIT.unavailable : 0;
  });

/** Lists each piece of advice once, followed by the commands from all findings that share it. */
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
  const why = stores.backendName
    ? `${stores.backendName} doesn't store locks`
    : 'no backend was specified';
  return [
    version,
    ok('locks', `not checked, because ${why} (--url)`),
    ok('rejected-write', 'not checked, because rejected writes are recorded in the lock backend'),
    ...troubles,
  ];
}

/** Checks the lock backend, if there is one. Returns the findings, plus a client if it works. */
async function checkBackend(
  stores: CommandStores,
): Promise<{ locks?: LockClient; findings: Finding[] }> {
  const { backendUrl: url } = stores;
  const findings: Finding[] = [];
  if (url === undefined) return { findings };
  // Check the disk and the file system first, because they may explain why the store won't open.
  if (isDirectory(url) && existsSync(pathOf(url))) findings.push(...checkDirectory(pathOf(url)));
  try {
    const locks = await stores.findClient();
    if (!locks) return { findings };
    findings.push(ok('locks', `read from ${stores.backendName}`));
    if (isEtcd(url)) findings.push(...(await checkEtcd(url)));
    const risk = locks.backend.properties.warning;
    // Check Redis before acquiring a lock, which would fail if Redis is out of memory.
    if (isRedis(url)) findings.push(...(await checkRedis(url, risk)));
    if (isMysqlOrMongo(url))
      findings.push(risk ? toFinding('storage', risk) : ok('storage', 'no problems found'));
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

/** Measures latency by acquiring and releasing a throwaway lock. */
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
  const text = `acquiring and releasing a lock takes ${median.toFixed(1)} ms (slowest: ${worst.toFixed(1)} ms)`;
  const advice =
    "Locks may expire while their holders are still running. Set a longer ttl, or find out what's slowing down the disk or the network.";
  const latency = worst > CYCLE_MS_MAX ? warning('latency', text, advice) : ok('latency', text);
  return { latency, grant };
}
