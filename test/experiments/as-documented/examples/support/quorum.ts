/** Keeps a story's locks on three etcd members. None of this needs root. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Context, Results } from '../../../../../scripts/experiment.ts';
import type { Application } from './application.ts';
import { startMembers, urlOf } from './services.ts';

type Drive = (app: Application, context: Context) => Promise<Results>;

interface SplittableCluster {
  /** The URL of the member that `split` cuts off. It's the Raft leader until then. */
  readonly minority: string;
  /** The URL of the other two members. */
  readonly majority: string;
  split(): Promise<unknown>;
  heal(): Promise<unknown>;
}

/** Starts a cluster whose network can be split once. Clients can always reach every member. */
export async function startSplittableCluster(
  app: Application,
  { cleanup }: Context,
): Promise<SplittableCluster> {
  const file = join(import.meta.dirname, 'splittable-cluster.ts');
  const program = app.start('etcd', [file], { isQuiet: true });
  // Send SIGTERM rather than SIGKILL, so that the program can stop the etcd members it started.
  cleanup(() => program.stop());
  const [, minority = '', majority = ''] = await program.printed(/minority (\S+) majority (\S+)/);
  const send = (command: string): Promise<unknown> => {
    program.child.stdin.write(`${command}\n`);
    return program.printed(new RegExp(`${command} done`));
  };
  return { minority, majority, split: () => send('split'), heal: () => send('heal') };
}

/** The parts of a story whose example keeps its locks in `./locks` unless HOLDFAST_URL is set. */
export function onDirectoryAndEtcd(
  drive: Drive,
): { name: string; requires?: string; isLong?: boolean; drive: Drive }[] {
  const driveOnEtcd: Drive = async (app, context) => {
    app.env.HOLDFAST_URL = urlOf(await startMembers(context));
    app.say('three members store the locks', 'etcd');
    const results = await drive(app, context);
    if (existsSync(app.path('locks'))) throw new Error('The example ignored HOLDFAST_URL.');
    return results;
  };
  return [
    { name: 'on a directory', drive },
    { name: 'on etcd', requires: 'etcd', isLong: true, drive: driveOnEtcd },
  ];
}
