/** Reports the same problems as the console's overview page. */

import type { LockClient } from '../../client/client.ts';
import { type Diagnosis, diagnose, type Gap } from '../../operator/diagnosis/diagnose.ts';
import { ADVICE, type FindingKind, PASSING_KINDS } from '../../operator/diagnosis/findings.ts';
import { describeFinding, describeNamespaces, listCommands } from '../jobs/print.ts';
import type { CommandStores } from '../jobs/stores.ts';
import { describeStore } from '../stores.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const SHOWN_PER_KIND = 10;
const WAIT_MS = 15_000;
const NAME_NAMESPACE = "Pass your application's namespace with --namespace.";

/** Without `locks`, it checks only the database. */
export async function checkTrouble(
  stores: CommandStores,
  locks: LockClient | undefined,
): Promise<Finding[]> {
  const seen = await diagnose(stores.withClient(locks), WAIT_MS);
  const troubles = [...describeTroubles(seen, stores), ...seen.gaps.map(describeGap)];
  const others = seen.jobs?.otherNamespaces ?? [];
  return [
    ...describeDatabase(seen, stores),
    ...describeTransactionLocks(seen),
    ...(troubles.length > 0 ? troubles : describeCalm(seen, stores)),
    ...(others.length > 0
      ? [warning('namespace', describeNamespaces(others), 'Check each one with --namespace.')]
      : []),
  ];
}

function describeDatabase(
  { locks, jobs, gaps }: Diagnosis,
  { databaseUrl }: CommandStores,
): Finding[] {
  if (jobs) return [ok('jobs', `read from ${jobs.store}`)];
  if (!locks || gaps.some(({ store }) => store === 'database')) return [];
  const why = databaseUrl
    ? `no guard has used ${describeStore(databaseUrl)}`
    : 'no database was specified';
  return [ok('jobs', `not checked, because ${why} (--database)`)];
}

/** Lists the oldest first, because a frozen replica's lock will be among them. */
function describeTransactionLocks({ locks }: Diagnosis): Finding[] {
  if (!locks) return [];
  const texts = locks.queues
    .flatMap(({ name, holders: [first] }) => (first?.token === 0 ? { ...first, name } : []))
    .sort((a, b) => (a.heldSinceMs ?? 0) - (b.heldSinceMs ?? 0))
    .map(({ holder, name, heldSinceMs }) => {
      if (heldSinceMs === undefined) return `${holder} holds "${name}"`;
      const seconds = Math.max(0, Math.round((locks.atMs - heldSinceMs) / 1_000));
      return `${holder} has held "${name}" for ${seconds} s`;
    });
  const { length } = texts.splice(SHOWN_PER_KIND);
  if (length > 0) texts.push(`and ${length} more (see holdfast ls)`);
  return [...texts, ...locks.unlisted].map((text) => ok('transaction-lock', text));
}

function describeCalm({ locks, jobs }: Diagnosis, { namespace }: CommandStores): Finding[] {
  const read = [locks && 'lock', jobs && 'job, effect,'].filter(Boolean).join(', ');
  const scope = namespace
    ? ` in ${namespace}`
    : ' (if your clients use a namespace, add --namespace)';
  return read ? [ok('activity', `no ${read} or schedule needs attention${scope}`)] : [];
}

function describeGap({ store, text, error }: Gap): Finding {
  // Just warn, because a user may be allowed to acquire locks but not to list them all.
  if (store === 'backend') return warning('activity', text, NAME_NAMESPACE);
  return fault(
    'jobs',
    text,
    error
      ? 'Check that the database is running, and that --database has the same address and user as your application.'
      : 'Run holdfast effects to list them all.',
  );
}

function describeTroubles({ findings }: Diagnosis, stores: CommandStores): Finding[] {
  return Object.entries(ADVICE).flatMap(([kind, advice]) => {
    const report = PASSING_KINDS.includes(kind as FindingKind) ? warning : fault;
    const shown = findings.filter((one) => one.kind === kind);
    const { length } = shown.splice(SHOWN_PER_KIND);
    return [
      ...shown.map((one) => ({
        ...report(kind, describeFinding(one), one.note ? `${one.note} ${advice}` : advice),
        commands: listCommands(one, stores),
      })),
      ...(length > 0 ? [report(kind, `and ${length} more`, advice)] : []),
    ];
  });
}
