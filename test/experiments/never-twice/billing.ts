/**
 * Three workers bill 500 customers through an HTTP provider that always declines five of them. The
 * workers are killed, frozen, and redeployed while an operator takes random actions. Nobody may be
 * charged twice, and the other 495 customers must be billed after the final repairs.
 *
 * Other cases run without an operator. Deployments should never need one, and with idempotency
 * keys, neither should any other fault.
 *
 * The control calls the provider without `job.effect`. The seed determines the random choices, but
 * not process timing.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import { auditEnd, auditOpenCharges } from './billing/audit.ts';
import { type Fault, strikeWorkers } from './billing/faults.ts';
import { Operator } from './billing/operator.ts';
import { BILLING_MS_MAX, Shop } from './billing/shop.ts';
import { bundleCommand } from './billing/tools.ts';
import type { Charge } from './jobs/application.ts';
import { type Counts, proveOnDatabases, type Stage } from './jobs/stage.ts';
import { until } from './jobs/waiting.ts';

type Phase = (shop: Shop, random: Random) => Promise<Counts>;

const ROUND: readonly Fault[] = ['kill', 'deployment', 'short freeze'];
const ALL_FAULTS: readonly Fault[] = ['long freeze', ...ROUND, ...ROUND, ...ROUND];
const DEPLOYMENTS: readonly Fault[] = Array(12).fill('deployment');
const CLICK_EVERY_MS = 100;

export const experiment: Experiment = {
  about:
    'faults and operator actions never bill a customer twice (--database NAME, --case PATTERN)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql' },
  run: (context) => proveOnDatabases(context, prove, 'postgres'),
};

async function prove(stage: Stage): Promise<void> {
  assert(
    stage.store !== 'sqlite',
    'on SQLite, a frozen transaction blocks the operator too: choose a server',
  );
  bundleCommand();
  const phases: [string, Charge['mode'], Phase][] = [
    ['operator, no keys', 'no key', billWithOperator],
    ['operator, keys', 'key', billWithOperator],
    ['faults alone, keys', 'key', billAlone(ALL_FAULTS)],
    ['deployments alone, no keys', 'no key', billAlone(DEPLOYMENTS)],
    ['deployments alone, keys', 'key', billAlone(DEPLOYMENTS)],
    ['control', 'no effect', runControl],
  ];
  await Promise.all(
    phases.map(([title, mode, phase], at) =>
      stage.prove(
        title,
        async (scene) => {
          // By default, a job with an idempotency key retries for 23 hours, which would leave the
          // operator nothing to resolve. Limit the retries only when there's an operator.
          const retries = phase === billWithOperator && mode === 'key' ? 3 : undefined;
          const counts = await phase(
            new Shop(scene, mode, retries),
            seededRandom(stage.context.seed + at),
          );
          return Object.fromEntries(
            Object.entries(counts).map(([name, count]) => [`${title}: ${name}`, count]),
          );
        },
        { namespace: `shop${at}/` },
      ),
    ),
  );
}

function billAlone(faults: readonly Fault[]): Phase {
  return async (shop, random) => {
    await shop.open(random);
    await strikeWorkers(shop, faults, random);
    await shop.waitUntilIdle();
    const repeated = shop.listCharged().filter((id) => shop.account(id).calls > 1).length;
    assert.equal(repeated > 0, faults.includes('kill'), `${repeated} calls were repeated`);
    return { ...(await auditEnd(shop)), 'called again': repeated };
  };
}

async function billWithOperator(shop: Shop, random: Random): Promise<Counts> {
  const operator = await clickDuringFaults(shop, random);
  await shop.respondSlowly();
  const hasUsedAll = () => operator.listUnused().length === 0;
  await clickDuring(operator, until(hasUsedAll, 'the use of every action')).finally(() =>
    shop.scene.place.context.log(`${shop.mode}: ${JSON.stringify(operator.counts)}`),
  );
  await shop.waitUntilIdle();
  const shown = await auditOpenCharges(shop);
  assert(shown > 0, 'the tools had no in-doubt effect to show');
  shop.calmProvider();
  const repairs = until(
    async () => !(await operator.repairAll()),
    'the last repairs',
    BILLING_MS_MAX,
  );
  await shop.fleet.replaceDeadUntil(repairs);
  const sent = shop.account(shop.newsletter.id).calls;
  assert(
    sent <= 1 + operator.counts['retry with force']!,
    'a job with atMostOnce was repeated without a confirmation',
  );
  return { 'shown before the last repairs': shown, ...(await auditEnd(shop)) };
}

async function runControl(shop: Shop, random: Random): Promise<Counts> {
  await clickDuringFaults(shop, random);
  const twice = shop.listCharged(2).length;
  assert(twice > 0, 'the control has done no harm');
  return { 'charged twice': twice };
}

async function clickDuringFaults(shop: Shop, random: Random): Promise<Operator> {
  const operator = new Operator(shop, random.fork());
  shop.disturbProvider();
  await shop.open(random);
  await shop.fleet.workers[0]!.call('defineReminders');
  await shop.scene.place.holdfast
    .defineJob(shop.newsletter.name)
    .enqueue(undefined, { id: shop.newsletter.id });
  await clickDuring(operator, strikeWorkers(shop, ALL_FAULTS, random));
  return operator;
}

async function clickDuring(operator: Operator, promise: Promise<unknown>): Promise<void> {
  const ended = promise.then(() => true);
  while (!(await Promise.race([ended, pause(CLICK_EVERY_MS)]))) await operator.actAtRandom();
}
