/**
 * A shop that bills its customers. It has three workers, customer accounts at the provider, and
 * operator tools.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import type { EffectReport, JobId } from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Charge } from '../jobs/application.ts';
import { Fleet } from '../jobs/fleet.ts';
import type { Scene } from '../jobs/scene.ts';
import { until } from '../jobs/waiting.ts';
import { Tools } from './tools.ts';

export const BILLING_MS_MAX = 300_000;
const CUSTOMERS = 500;
/** Enough lost messages to use up the retries of a job that has an idempotency key. */
const MANY_LOSSES = 40;

export class Shop {
  readonly scene: Scene;
  readonly mode: Charge['mode'];
  readonly fleet: Fleet;
  readonly tools: Tools;
  readonly customers: readonly string[];
  readonly declined: readonly string[];
  /**
   * The operator leaves this customer's charge in doubt until the final repairs, so the tools
   * always have something to show.
   */
  readonly overlooked: string;
  readonly newsletter: JobId;
  /** The customers for whom we know that Holdfast has saved the provider's response. */
  readonly responded: Set<string> = new Set();
  readonly #slow: readonly string[];
  /**
   * The customers whose charges the provider is still processing, so it can't report on them yet.
   */
  readonly #pending = new Set<string>();

  constructor(scene: Scene, mode: Charge['mode'], retries?: number) {
    this.scene = scene;
    this.mode = mode;
    this.customers = scene.listIds(CUSTOMERS, '2027-01');
    this.declined = this.#selectEvery(100, 0);
    this.#slow = this.#selectEvery(100, 2);
    this.overlooked = this.customers[1]!;
    this.newsletter = { name: 'newsletter', id: `${scene.name}/newsletter` };
    this.fleet = new Fleet(scene, (worker) =>
      worker.call('defineBilling', scene.name, this.customers, { mode, retries }),
    );
    this.tools = new Tools(scene.place);
  }

  /** Resolves once the first scheduled run starts billing. */
  async open(random: Random): Promise<void> {
    for (const id of this.customers) {
      const ms = random.integer(200, 1_800);
      this.account(id).delay = () => pause(ms);
    }
    for (const id of this.declined) this.account(id).isDeclined = true;
    await Promise.all([this.fleet.open(), this.tools.open()]);
    await until(() => this.listCharged().length > 0, 'the first run');
  }

  account(id: string): ReturnType<Scene['place']['provider']['account']> {
    return this.scene.place.provider.account(id);
  }

  listCharged(times = 1): string[] {
    return this.customers.filter((id) => this.account(id).receipts.length >= times);
  }

  /**
   * Makes the provider lose requests and responses, so that some effects end up in doubt even with
   * idempotency keys. It also declines a few cards until `respondSlowly` is called.
   */
  disturbProvider(): void {
    const count = this.mode === 'key' ? MANY_LOSSES : 1;
    for (const id of this.#selectEvery(50, 3))
      this.account(id).losses = Array(count).fill('request');
    for (const id of this.#selectEvery(50, 4))
      this.account(id).losses = Array(count).fill('response');
    for (const id of this.#slow) this.account(id).isDeclined = true;
    this.account(this.overlooked).losses = Array(100_000).fill('response');
  }

  /**
   * Delays the provider's response for a few customers until the operator has abandoned their
   * effects.
   */
  async respondSlowly(): Promise<void> {
    const { holdfast } = this.scene.place;
    for (const id of this.#slow) {
      const account = this.account(id);
      account.isDeclined = false;
      account.delay = async () => {
        account.losses = Array(100_000).fill('response');
        this.#pending.add(id);
        while (this.#pending.has(id)) await pause(50);
        account.losses = [];
        delete account.delay;
      };
      await holdfast.jobs.retry(this.scene.name, id);
    }
  }

  calmProvider(): void {
    this.#pending.clear();
    for (const id of this.customers)
      Object.assign(this.account(id), {
        losses: [],
        delay: undefined,
        isDeclined: this.declined.includes(id),
      });
  }

  /**
   * Returns the customer's receipt, an empty string if there was no charge, or `undefined` if the
   * charge is still pending.
   */
  async askProvider(id: string): Promise<string | undefined> {
    const response = await fetch(`${this.scene.place.provider.url}/${id}`, {
      headers: { connection: 'close' },
    });
    const receipt = await response.text();
    return this.#pending.has(id) ? undefined : receipt;
  }

  /**
   * Lists the effects, and fails if one has lost a response that was saved earlier. We check every
   * time, because a later repair would hide the loss.
   */
  async listEffects(): Promise<readonly EffectReport[]> {
    const { replicas, place } = this.scene;
    const saved = new Set([
      ...this.responded,
      ...replicas.flatMap(({ commits }) => [...commits.keys()]),
    ]);
    const { items } = await place.holdfast.effects.list({ limit: 1_000 });
    for (const { id, state } of items) {
      if (state === 'responded' || state === 'late-response') this.responded.add(id);
      else if (state === 'abandoned') this.#pending.delete(id);
      else assert(!saved.has(id), `${id} has lost its response, and is ${state}`);
    }
    return items;
  }

  async waitUntilIdle(): Promise<void> {
    const { name, place } = this.scene;
    const isIdle = async () => {
      const { counts } = (await place.holdfast.jobs.overview()).names.find(
        (one) => one.name === name,
      )!;
      const isCalling = (await this.listEffects()).some(({ state }) => state === 'calling');
      return !counts.running && !counts.waiting && !isCalling;
    };
    await until(isIdle, 'the end of the billing', BILLING_MS_MAX);
  }

  #selectEvery(step: number, first: number): string[] {
    return this.customers.filter((_, at) => at % step === first);
  }
}
