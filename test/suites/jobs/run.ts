/**
 * Runs the `withIdempotencyKey`, effect, and job cases on one database. The per-client cases are in
 * `../database/cases/jobs.ts`.
 */
import { rmSync } from 'node:fs';
import { beforeAll, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { type DatabaseName, LACKS, type Server } from '../database/pair.ts';
import { ABORT_CASES } from './cases/aborts.ts';
import { BROWSER_CASES } from './cases/browser.ts';
import { BULK_RETRY_CASES } from './cases/bulk-retries.ts';
import { COALESCING_CASES } from './cases/coalescing.ts';
import { DELAY_CASES } from './cases/delays.ts';
import { DUE_JOB_CASES } from './cases/due-jobs.ts';
import { EFFECT_CASES } from './cases/effects.ts';
import { ENQUEUE_CASES } from './cases/enqueue.ts';
import { FAILURE_HANDLER_CASES } from './cases/failure-handlers.ts';
import { FENCE_CASES } from './cases/fence.ts';
import { HISTORY_CASES } from './cases/history.ts';
import { IDEMPOTENCY_CASES } from './cases/idempotency-keys.ts';
import { LARGE_VALUE_CASES } from './cases/large-values.ts';
import { OPERATOR_KEY_CASES } from './cases/operator-keys.ts';
import { ORDERING_CASES } from './cases/ordering.ts';
import { ORDERING_REPAIR_CASES } from './cases/ordering-repairs.ts';
import { PAYMENT_WINDOW_CASES } from './cases/payment-windows.ts';
import { PROGRESS_CASES } from './cases/progress.ts';
import { PRUNING_CASES } from './cases/pruning.ts';
import { REDEFINITION_CASES } from './cases/redefinitions.ts';
import { REPAIR_CASES } from './cases/repairs.ts';
import { RESOURCE_CASES } from './cases/resources.ts';
import { SHUTDOWN_CASES } from './cases/shutdown.ts';
import { STALL_CASES } from './cases/stalls.ts';
import { THROWN_VALUE_CASES } from './cases/thrown-values.ts';
import { UNIQUE_KEY_CASES } from './cases/unique-keys.ts';
import { WORKER_CASES } from './cases/worker.ts';
import { interceptStatements } from './replica.ts';
import { type Case, Scene } from './scene.ts';

/** The slowest cases come first, so that their waits overlap with the other cases. */
const CASES = [
  WORKER_CASES,
  DUE_JOB_CASES,
  PAYMENT_WINDOW_CASES,
  REPAIR_CASES,
  ABORT_CASES,
  ORDERING_REPAIR_CASES,
  REDEFINITION_CASES,
  BULK_RETRY_CASES,
  ORDERING_CASES,
  PRUNING_CASES,
  PROGRESS_CASES,
  FENCE_CASES,
  IDEMPOTENCY_CASES,
  EFFECT_CASES,
  ENQUEUE_CASES,
  DELAY_CASES,
  COALESCING_CASES,
  STALL_CASES,
  RESOURCE_CASES,
  OPERATOR_KEY_CASES,
  BROWSER_CASES,
  THROWN_VALUE_CASES,
  FAILURE_HANDLER_CASES,
  UNIQUE_KEY_CASES,
  LARGE_VALUE_CASES,
  HISTORY_CASES,
].flat();

export function runSuite(database: DatabaseName, start: () => Promise<Server>): void {
  let server: Server;
  let directory: string;
  beforeAll(interceptStatements);
  beforeAll(async () => {
    directory = freshDirectory('locks');
    server = await start();
    return () => server.stop().then(() => rmSync(directory, { recursive: true }));
  }, 600_000);

  const applies = ({ needs }: Case) =>
    !needs.some((need) => LACKS[need].some((one) => one === database));
  const runCase = async ({ run }: Case) => {
    const scene = new Scene(server, server.locks ?? directory);
    scene.own = await scene.open();
    await run(scene).finally(() => scene.close());
  };
  for (const one of CASES.filter(applies)) test.concurrent(one.name, () => runCase(one));
  // While one instance is draining, every instance in the process holds back its `closed` errors,
  // so the shutdown cases have to run one at a time.
  for (const one of SHUTDOWN_CASES.filter(applies)) test(one.name, () => runCase(one));
}
