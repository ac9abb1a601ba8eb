/**
 * Three writers change one list while two watchers follow it. In the middle of one write, a host
 * freezes, another host is killed, and the backend loses the process that was in charge of it.
 */

import { stopProcess } from '#support/servers/daemon.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import type { Context, Results } from '../../../../scripts/experiment.ts';
import type { Application } from './support/application.ts';
import type { Program } from './support/program.ts';
import { startMembers, urlOf } from './support/services.ts';
import { defineStory } from './support/story.ts';

/** How long the watchers get to report a failure. It's over three times the TTL in host.ts. */
const REPORT_MS_MAX = 20_000;
const SLOW_CLOCK = '--import=data:text/javascript,{const{now}=Date;Date.now=()=>now()-3600000}';

export const story = defineStory({
  name: 'coordination-service',
  about: 'compare-and-set, ordering, failure detection, and notifications survive a failover',
  parts: [
    { name: 'on a directory', drive: driveOnDirectory },
    { name: 'on etcd', isLong: true, requires: 'etcd', drive: driveOnEtcd },
  ],
  expected: {
    'the list': 'b,a,c',
    'writes in version order': 'b a c',
    'the frozen host is still in the group': false,
    'watchers that report the killed host': 2,
    'watchers that report the frozen host': 2,
    'watchers that report the healthy host': 0,
    'watchers that kept up, in order': 2,
  },
  outcome: 'The list has every write, and the watchers reported both failed hosts.',
  controls: [
    {
      name: 'without compare-and-set',
      change: 'a writer overwrites the list, whichever version it has',
      edits: [['register.ts', 'current?.version', '(await cell.get())?.version']],
      harm: { 'the list': 'a,c' },
      damage: "Writer a overwrote a list that it hadn't seen, so b is missing from it.",
    },
    {
      name: 'without a short TTL',
      isLong: true,
      change: "a host's session lasts an hour without being renewed",
      edits: [['host.ts', "'6s'", "'1h'"]],
      harm: {
        'the frozen host is still in the group': true,
        'watchers that report the frozen host': 0,
      },
      damage: 'The frozen host is still in the group, and no watcher has reported it.',
    },
  ],
});

/**
 * Host a is the first process to open the directory, so it serves the others. Killing it is enough
 * to force a failover.
 */
function driveOnDirectory(app: Application): Promise<Results> {
  return drive(app, async () => app.highlight('has lost its owner, host-a', 'directory'));
}

async function driveOnEtcd(app: Application, context: Context): Promise<Results> {
  const members = await startMembers(context);
  app.env.HOLDFAST_URL = urlOf(members);
  return await drive(app, async () => {
    await members[0]!.kill();
    app.highlight('has lost its leader, which every client was connected to', 'etcd');
  });
}

async function drive(app: Application, failBackend: () => Promise<void>): Promise<Results> {
  const killed = await startHost(app, 'a');
  const [frozen, healthy] = await Promise.all([startHost(app, 'b'), startHost(app, 'c')]);
  const watchers = await Promise.all([startWatcher(app, 1), startWatcher(app, 2)]);

  const slow = app.start('writer-a', 'register.ts a', { pauseAt: { line: 'compareAndSet' } });
  await slow.paused();
  const b = await app.run('writer-b', 'register.ts b');
  await stopProcess(frozen.child.pid!);
  app.highlight('FREEZES', 'host-b');
  killed.child.kill('SIGKILL');
  app.highlight('is KILLED', 'host-a');
  await failBackend();
  await slow.resume();
  const a = await slow.succeeded();
  app.say("has a clock that's an hour behind", 'writer-c');
  const c = await app.run('writer-c', 'register.ts c', { env: { NODE_OPTIONS: SLOW_CLOCK } });

  const writes = [b, a, c].flatMap(findLists);
  await using locks = await connect(app.env.HOLDFAST_URL ?? app.path('locks'));
  const list = String((await locks.cell('config/hosts').get())?.value);
  const isInformed = ({ output }: Program): boolean =>
    [`sees ${list} `, 'a failed', 'b failed'].every((text) => output.includes(text));
  // A timeout isn't an error here, because one of the controls keeps the watchers from finding out.
  await eventually(() => watchers.every(isInformed), 'the reports', REPORT_MS_MAX).catch(() => {});
  const members = (await locks.group('hosts').members()).map(({ value }) => value).sort();
  app.highlight(`has the list ${list}, and these hosts in the group: ${members}`, 'backend');
  // Tell the healthy host to leave. If its session was lost, the watchers report a failure instead.
  healthy.child.stdin.end();
  await Promise.all(watchers.map((watcher) => watcher.printed(/c (left|failed)/)));
  const countReports = (host: string): number =>
    watchers.filter(({ output }) => output.includes(`${host} failed`)).length;
  return {
    'the list': list,
    'writes in version order': writes
      .toSorted((one, other) => one.version - other.version)
      .map((write) => write.list.at(-1))
      .join(' '),
    'the frozen host is still in the group': members.includes('b'),
    'watchers that report the killed host': countReports('a'),
    'watchers that report the frozen host': countReports('b'),
    'watchers that report the healthy host': countReports('c'),
    'watchers that kept up, in order': watchers.filter((one) => hasKeptUp(one, writes)).length,
  };
}

async function startHost(app: Application, name: string): Promise<Program> {
  const host = app.start(`host-${name}`, `host.ts ${name}`, { isQuiet: true });
  await host.printed(/is up/);
  return host;
}

async function startWatcher(app: Application, number: number): Promise<Program> {
  // Both watchers should print the same things, so the transcript only shows the first one.
  const watcher = app.start(`watcher-${number}`, 'watch.ts', { isQuiet: number > 1 });
  await watcher.printed(/sees no list/);
  await watcher.printed(/(joined.*){3}/s);
  return watcher;
}

interface VersionedList {
  readonly list: string;
  readonly version: number;
}

function findLists(output: string): VersionedList[] {
  return [...output.matchAll(/(\S+) as version (\d+)/g)].map(([, list, version]) => ({
    list: list!,
    version: Number(version),
  }));
}

/**
 * A watcher may skip or repeat a write, but it must never go backward, and must reach the last one.
 */
function hasKeptUp({ output }: Program, writes: readonly VersionedList[]): boolean {
  const positions = findLists(output).map(({ list, version }) =>
    writes.findIndex((write) => write.list === list && write.version === version),
  );
  const isInOrder = positions.every((position, at) => position >= (positions[at - 1] ?? 0));
  return isInOrder && positions.at(-1) === writes.length - 1;
}
