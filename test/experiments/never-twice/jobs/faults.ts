/** Injects a fault into a process at a chosen step. */
import { setTimeout as pause } from 'node:timers/promises';
import { TTL_MS } from './messages.ts';
import type { Replica } from './replica.ts';
import type { Scene } from './scene.ts';
import type { Stage } from './stage.ts';
import { unlessStuck, until } from './waiting.ts';

export interface Fault {
  readonly kind: 'SIGKILL' | 'SIGSTOP' | 'unnoticed SIGSTOP' | 'SIGTERM' | 'lost response';
  readonly step: string;
}

const WRITE = /(?<=: )(commit\w*|insert|update)/;

/** Runs a process without any faults, and returns the steps that it went through. */
export function findSteps(
  stage: Stage,
  run: (scene: Scene, replica: Replica) => Promise<unknown>,
): Promise<string[]> {
  return stage.inScene(async (scene) => {
    const replica = await scene.start({ breakpoint: { step: 'none' } });
    await run(scene, replica);
    const steps = await replica.call('listSteps');
    stage.context.log(steps.join(', '));
    return steps;
  });
}

export function listFaults({ store }: Stage, steps: readonly string[]): Fault[] {
  return steps.flatMap((step) => {
    const kinds: Fault['kind'][] = ['SIGKILL', 'SIGSTOP'];
    if (step.endsWith(': start')) kinds.push('unnoticed SIGSTOP', 'SIGTERM');
    if (store !== 'sqlite' && WRITE.test(step)) kinds.push('lost response');
    return kinds.map((kind) => ({ kind, step }));
  });
}

export function startVictim(scene: Scene, { kind, step }: Fault): Promise<Replica> {
  const breakpoint = { step, stopsClocks: kind === 'unnoticed SIGSTOP' };
  return scene.start({ breakpoint, hasProxy: kind === 'lost response' });
}

/**
 * Injects the fault when the victim reaches its breakpoint, and then calls `takeOver`. A paused
 * victim resumes afterward. Returns how long the takeover took, or undefined if this fault doesn't
 * lead to one.
 */
export async function strike(
  scene: Scene,
  { victim, kind, step }: Fault & { readonly victim: Replica },
  takeOver: (stop: { atMs: number; isInTransaction: boolean }) => Promise<unknown>,
): Promise<number | undefined> {
  const { atMs, isInTransaction } = await victim.waitForBreakpoint();
  if (kind === 'SIGKILL') await victim.kill();
  if (kind === 'SIGTERM') await Promise.all([victim.terminate(), victim.signal('SIGCONT')]);
  if (kind === 'lost response') await loseResponse(scene, victim, step);
  // On SQLite, nothing can abort a paused process's transaction, so there's no takeover. These
  // cases only prove that the pause does no damage.
  const blocksOthers = !scene.hasServer && isInTransaction && kind.endsWith('SIGSTOP');
  const resumeLate = () => pause(1.5 * TTL_MS).then(() => victim.signal('SIGCONT'));
  await unlessStuck(
    Promise.all([takeOver({ atMs, isInTransaction }), blocksOthers && resumeLate()]),
    'the takeover',
  );
  victim.signal('SIGCONT');
  return blocksOthers || kind === 'lost response' || kind === 'SIGTERM'
    ? undefined
    : performance.now() - atMs;
}

async function loseResponse({ place }: Scene, victim: Replica, step: string): Promise<void> {
  const proxy = victim.proxy!;
  const [write] = WRITE.exec(step)!;
  // On PostgreSQL, the update that claims jobs runs inside a stored routine called with "take
  // jobs".
  const request = new RegExp(`(${write === 'update' ? 'update|take jobs' : write})\\b`);
  // Drop two responses on MongoDB, because its driver retries a write once and would hide a single
  // loss.
  proxy.loseResponses(request, place.store === 'mongodb' ? 2 : 1);
  victim.signal('SIGCONT');
  await until(() => proxy.lostResponses > 0, 'a lost response');
}
