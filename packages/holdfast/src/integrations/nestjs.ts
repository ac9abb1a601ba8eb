/**
 * Schedules for NestJS. Import `Cron` from here instead of `@nestjs/schedule`, and the method runs once per tick for
 * all instances of the application:
 *
 *   @Cron('0 3 * * *', { name: 'report' })
 *
 * `HoldfastModule` connects the client, starts the schedules when the application has started, and waits for running
 * work when it ends. Any provider can inject the `Client`.
 */

import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  type ModuleMetadata,
} from '@nestjs/common';
import { DiscoveryModule, DiscoveryService } from '@nestjs/core';
import { Client } from '../client/client.ts';
import type { Recurrence } from '../client/schedule/expression.ts';
import type { Schedule } from '../client/schedule/schedule.ts';
import type { ScheduleOptions } from '../client/schedule/scheduler.ts';
import type { ScheduleWork } from '../client/schedule/tick.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';

export interface CronOptions extends ScheduleOptions {
  /** The name of the schedule, the same in all instances. */
  readonly name: string;
  /** If true, this instance does not run the schedule. */
  readonly disabled?: boolean | undefined;
}

export interface ClientFactory
  extends Pick<FactoryProvider<Client>, 'inject' | 'useFactory'>,
    Pick<ModuleMetadata, 'imports'> {
  /** How long a shutdown by a signal waits for running ticks, locks and effects. @default '20s' */
  readonly drain?: Duration | undefined;
}

interface CronMethod {
  readonly method: string | symbol;
  readonly cron: Recurrence;
  readonly options: CronOptions;
}

/** The decorated methods, by the prototype of their class. */
const CRON_METHODS = new WeakMap<object, CronMethod[]>();

const DRAIN_MS = Symbol('drain');

/** The method gets the `Tick`. */
export function Cron(cron: Recurrence, options: CronOptions): MethodDecorator {
  if (typeof options?.name !== 'string') {
    const text = `@Cron(${JSON.stringify(cron)}): expected a name, the same in all instances: { name: 'report' }`;
    throw invalidArgument(text);
  }
  return (prototype, method) => {
    const others = CRON_METHODS.get(prototype) ?? [];
    CRON_METHODS.set(prototype, [...others, { method, cron, options }]);
  };
}

export class HoldfastModule {
  readonly #client: Client;
  readonly #discovery: DiscoveryService;
  readonly #drainMs: number;
  #schedules: readonly Schedule[] = [];

  constructor(client: Client, discovery: DiscoveryService, drainMs: number) {
    this.#client = client;
    this.#discovery = discovery;
    this.#drainMs = drainMs;
  }

  /** `useFactory` returns the client, which the module closes. */
  static forRootAsync({
    imports = [],
    inject = [],
    useFactory,
    drain = '20s',
  }: ClientFactory): DynamicModule {
    return {
      module: HoldfastModule,
      global: true,
      imports: [DiscoveryModule, ...imports],
      providers: [
        { provide: Client, inject, useFactory },
        { provide: DRAIN_MS, useValue: parseDurationStrict(drain, 'drain') },
      ],
      exports: [Client],
    };
  }

  /** Errors: `invalid-argument`. */
  onApplicationBootstrap(): void {
    const wrappers = [...this.#discovery.getProviders(), ...this.#discovery.getControllers()];
    // Several providers may name the same object.
    const instances = new Set<unknown>();
    for (const wrapper of wrappers) {
      if (cronMethodsOf(wrapper.instance).length === 0) continue;
      if (!wrapper.isDependencyTreeStatic()) {
        const text = `${wrapper.name} has a method with @Cron, but exists only during a request: use the default scope for it and for what it injects`;
        throw invalidArgument(text);
      }
      instances.add(wrapper.instance);
    }
    this.#schedules = [...instances].flatMap((instance) => this.#start(instance));
  }

  #start(instance: unknown): Schedule[] {
    return cronMethodsOf(instance).map(({ method, cron, options }) => {
      const { name, disabled: _, ...rest } = options;
      const target = instance as Readonly<Record<string | symbol, ScheduleWork>>;
      return this.#client.schedule(name, cron, (tick) => target[method]!(tick), rest);
    });
  }

  /**
   * NestJS answers its last requests after this hook, and then closes its databases. So the work must end here, but the client must
   * stay open. Without a signal, the caller is usually a test, which may have left locks taken.
   */
  async beforeApplicationShutdown(signal?: string): Promise<void> {
    if (signal) await this.#client.drain(this.#drainMs);
    else await Promise.all(this.#schedules.map((schedule) => schedule.stop()));
  }

  async onApplicationShutdown(): Promise<void> {
    await this.#client.close();
  }
}

Inject(Client)(HoldfastModule, undefined, 0);
Inject(DiscoveryService)(HoldfastModule, undefined, 1);
Inject(DRAIN_MS)(HoldfastModule, undefined, 2);

/** Includes the methods that the class has inherited, unless it has decorated them again. */
function cronMethodsOf(instance: unknown): CronMethod[] {
  const found: CronMethod[] = [];
  if (typeof instance !== 'object') return found;
  for (let at: object | null = instance; at; at = Object.getPrototypeOf(at)) {
    const own = CRON_METHODS.get(at) ?? [];
    found.push(...own.filter(({ method }) => !found.some((other) => other.method === method)));
  }
  return found.filter(({ options }) => !options.disabled);
}
