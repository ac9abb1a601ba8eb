/**
 * An operator who tries every action through the library, the console, and the CLI. The operator
 * follows only two rules: report the provider's state truthfully, and don't retry a call that has
 * no idempotency key until its original caller is gone.
 */
import assert from 'node:assert/strict';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import { EXIT } from '../../../../packages/holdfast/src/cli/exit-codes.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type {
  EffectReport,
  JobReport,
  JobState,
} from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Guard } from '../jobs/application.ts';
import type { Replica } from '../jobs/replica.ts';
import {
  type Action,
  changeSchedule,
  type Decision,
  repairFailed,
  repairJob,
  resolveEffect,
  runNow,
} from './actions.ts';
import type { Shop } from './shop.ts';

const STATES: readonly JobState[] = [
  'failed',
  'in-doubt',
  'running',
  'waiting',
  'cancelled',
  'completed',
];
const DECISIONS: readonly Decision[] = [
  'response',
  'call-again',
  'abandon',
  'reopen',
  'acknowledge',
];
/**
 * The fraction of actions that go through the CLI. It's small because each command starts a
 * process.
 */
const COMMAND_SHARE = 0.05;

export class Operator {
  /** How many times each action has succeeded, and how often through each interface. */
  readonly counts: Record<string, number> = {};
  readonly #shop: Shop;
  readonly #holdfast: Guard;
  readonly #random: Random;
  /**
   * Effect reports that the operator saw earlier, as if they were still open in old browser tabs.
   */
  readonly #oldReports: EffectReport[] = [];
  /** The actions that the operator picks from. Each resolves to true if it was accepted. */
  readonly #moves: Readonly<Record<string, () => Promise<boolean>>> = {
    retry: () => this.#withJob((job) => repairJob('retry', job)),
    restart: () => this.#withJob((job) => repairJob('restart', job)),
    cancel: () => this.#withJob((job) => repairJob('cancel', job)),
    'restart a running job': () => this.#withJob((job) => repairJob('restart', job), 'running'),
    'cancel a running job': () => this.#withJob((job) => repairJob('cancel', job), 'running'),
    'undo a cancel': () => this.#withJob((job) => repairJob('retry', job), 'cancelled'),
    'retry with force': () => this.#do(repairJob('retry', this.#shop.newsletter, true)),
    'retry all failed': () => this.#repairFailed('retry'),
    'cancel all failed': () => this.#repairFailed('cancel'),
    'run now': () => this.#do(runNow(false)),
    'extra run': () => this.#do(runNow(true)),
    pause: () => this.#do(changeSchedule('pause')),
    resume: () => this.#do(changeSchedule('resume')),
    'remove a schedule': () =>
      this.#do(changeSchedule('remove', this.#random.pick(['billing', 'reminders']))),
    'stale decision, refused': () => this.#decideInOldTab(),
  };

  constructor(shop: Shop, random: Random) {
    this.#shop = shop;
    this.#holdfast = shop.scene.place.holdfast;
    this.#random = random;
  }

  listUnused(): string[] {
    return [...Object.keys(this.#moves), ...DECISIONS, 'by console', 'by command'].filter(
      (name) => !this.counts[name],
    );
  }

  async actAtRandom(): Promise<void> {
    if (this.#random.chance(0.4)) return await this.#decideAtRandom();
    const moves = Object.keys(this.#moves);
    const unused = moves.filter((one) => !this.counts[one]);
    const name = this.#random.pick(unused.length > 0 && this.#random.chance(0.5) ? unused : moves);
    if (await this.#moves[name]!()) this.#count(name);
  }

  /**
   * Retries cancelled and failed jobs, and resolves every open effect. Returns false if there was
   * nothing left to repair.
   */
  async repairAll(): Promise<boolean> {
    const { scene, declined } = this.#shop;
    const effects = await this.#shop.listEffects();
    for (const effect of effects) {
      if (effect.actions.includes('call-again')) await this.#findCaller(effect)?.kill();
      await this.#decide(effect, (truthful) => truthful.find((one) => one !== 'abandon'));
    }
    const { items } = await this.#holdfast.jobs.list({ name: scene.name, limit: 1_000 });
    const left = items.filter(
      ({ id, state }) => state !== (declined.includes(id) ? 'failed' : 'completed'),
    );
    // Don't retry jobs that are blocked by an effect, because they must resume by themselves.
    for (const job of left)
      if (['cancelled', 'failed'].includes(job.state) && !job.effect)
        await this.#do(repairJob('retry', job));
    return left.length > 0 || effects.some(({ id }) => !declined.includes(id));
  }

  async #decideAtRandom(): Promise<void> {
    const open = (await this.#shop.listEffects()).filter(
      ({ id, actions }) => actions.length > 0 && id !== this.#shop.overlooked,
    );
    if (open.length === 0) return;
    const effect = this.#random.pick(open);
    this.#oldReports.push(effect);
    await this.#decide(
      effect,
      (truthful) => truthful.find((one) => !this.counts[one]) ?? this.#random.pick(truthful),
    );
  }

  /**
   * Resolves an effect truthfully. It checks that the original caller is gone before asking the
   * provider, because otherwise the charge could arrive right after the provider said there was
   * none.
   */
  async #decide(
    effect: EffectReport,
    choose: (truthful: Decision[]) => Decision | undefined,
  ): Promise<void> {
    const mayRepeat = !this.#findCaller(effect);
    const receipt = await this.#shop.askProvider(effect.id);
    const isTrue: Partial<Record<Decision, boolean>> = {
      response: Boolean(receipt),
      'call-again': mayRepeat && receipt === '',
    };
    const decision = choose(effect.actions.filter((one) => isTrue[one] ?? true));
    if (!decision || !(await this.#do(resolveEffect(effect, decision, receipt)))) return;
    this.#count(decision);
    if (decision === 'response') this.#shop.responded.add(effect.id);
  }

  /**
   * Finds the live process, if any, whose call to the provider could still cause a second charge.
   */
  #findCaller({ mayStillCall, holder }: EffectReport): Replica | undefined {
    if (!mayStillCall || this.#shop.mode === 'key') return undefined;
    const caller = this.#shop.scene.replicas.find(({ pid }) => holder.endsWith(`:${pid}`));
    assert(caller, `"${holder}" names no process`);
    return caller.isAlive ? caller : undefined;
  }

  async #decideInOldTab(): Promise<boolean> {
    const old = this.#oldReports.pop();
    const present = old && (await this.#holdfast.effects.get(old.id));
    if (!old || !present?.actions.length || present.version === old.version) return false;
    const action = resolveEffect(old, this.#random.pick(present.actions), 'outdated');
    assert(!(await this.#do(action)), `a stale decision on ${old.id} was accepted`);
    return true;
  }

  /**
   * Applies an action to a random job in the given state. That may be an invoice, a scheduled run,
   * or the newsletter.
   */
  async #withJob(
    toAction: (job: JobReport) => Action,
    state = this.#random.pick(STATES),
  ): Promise<boolean> {
    const { items } = await this.#holdfast.jobs.list({ state });
    return items.length > 0 && (await this.#do(toAction(this.#random.pick(items))));
  }

  #repairFailed(verb: 'retry' | 'cancel'): Promise<boolean> {
    const isByRun = this.#random.chance(0.5);
    return this.#withJob(
      ({ name, parent }) => repairFailed(verb, isByRun && parent ? { parent } : { name }),
      'failed',
    );
  }

  /**
   * Performs an action through a random interface. Resolves to false if it's rejected, for example
   * because a worker changed the job first.
   */
  async #do(action: Action): Promise<boolean> {
    const usual = action.query && this.#random.chance(0.6) ? 'console' : 'library';
    const way = this.#random.chance(COMMAND_SHARE) ? 'command' : usual;
    const isAccepted = await this.#send(way, action);
    if (isAccepted) this.#count(`by ${way}`);
    return isAccepted;
  }

  async #send(
    way: 'library' | 'console' | 'command',
    { call, query, words, body }: Action,
  ): Promise<boolean> {
    const { tools } = this.#shop;
    if (way === 'console') {
      const { status, text } = await tools.request(query!, { method: 'POST', body: body ?? null });
      assert([200, 404, 409].includes(status), `${words}: ${text}`);
      return status === 200;
    }
    if (way === 'command') {
      const { code, stderr } = await tools.run(words, body);
      assert(code === 0 || code === EXIT.unavailable, `${words}: ${code} ${stderr}`);
      return code === 0;
    }
    const isRejection = (error: unknown) =>
      HoldfastError.is(error) && ['conflict', 'not-found'].includes(error.code);
    return await call(this.#holdfast).then(
      () => true,
      (error) => (isRejection(error) ? false : Promise.reject(error)),
    );
  }

  #count(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
  }
}
