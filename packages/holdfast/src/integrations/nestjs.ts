/**
 * NestJS decorators for schedules and jobs. `HoldfastModule` opens a lock client, a `Holdfast`
 * object, or both. It starts the decorated methods once the application has bootstrapped, and
 * drains them before the application closes its databases.
 */

import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  type ModuleMetadata,
} from '@nestjs/common';
import { DiscoveryModule, DiscoveryService } from '@nestjs/core';
import { LockClient } from '../client/client.ts';
import type { Recurrence } from '../client/schedule/expression.ts';
import type { Schedule, ScheduleOptions } from '../client/schedule/schedule.ts';
import type { ScheduledRun } from '../client/schedule/scheduled-run.ts';
import type { CanFollow } from '../database/follow-hook.ts';
import type { CronJobOptions, DatabaseScheduleOptions, Holdfast, JobOptions } from '../index.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';
import { checkPeer } from '../peer.ts';

// Check the versions now, because this module calls NestJS at load time.
checkPeer('@nestjs/common');
checkPeer('@nestjs/core');

export interface CronOptions extends ScheduleOptions {
  /** The schedule's name, which must be the same on every instance. */
  readonly name: string;
  /** If true, this instance doesn't run the schedule. */
  readonly disabled?: boolean | undefined;
  /**
   * Runs the method inside `holdfast.follow`, which fences the queries made by the services it
   * calls. This requires passing `{ follow: followQueries() }` to `createHoldfast`.
   * @beta
   */
  readonly follow?: boolean | undefined;
}

/**
 * `useFactory` creates the `LockClient` that your providers can inject. On shutdown, the module
 * closes whatever its factories returned.
 */
export interface HoldfastModuleOptions
  extends Partial<Pick<FactoryProvider<LockClient>, 'inject' | 'useFactory'>>,
    Pick<ModuleMetadata, 'imports'> {
  /**
   * Creates the `Holdfast` object for `@DefineJob`, `@DatabaseCron`, and `@InjectHoldfast`. These
   * decorators don't need a lock client.
   */
  readonly database?:
    | Pick<FactoryProvider<Pick<Holdfast<unknown>, 'jobs' | 'close'>>, 'inject' | 'useFactory'>
    | undefined;
  /** How long a graceful shutdown waits for scheduled runs, jobs, and locks. @default '20s' */
  readonly drain?: Duration | undefined;
}

type Callback = (...args: unknown[]) => unknown;

type FailureOption = { readonly onFailure?: ((...args: never) => unknown) | undefined };

type Definition =
  | {
      readonly decorator: 'Cron' | 'DatabaseCron';
      readonly cron: Recurrence;
      readonly options: CronOptions & FailureOption;
    }
  | {
      readonly decorator: 'DefineJob';
      readonly options: Omit<JobOptions, 'onFailure'> &
        FailureOption &
        Pick<CronOptions, 'name' | 'disabled' | 'follow'>;
    };

type DecoratedMethod = Definition & { readonly method: string | symbol };

interface Resources {
  readonly client: LockClient | undefined;
  readonly holdfast: (Holdfast<unknown> & CanFollow) | undefined;
  readonly drainMs: number;
}

/** The decorated methods, keyed by class prototype. */
const METHODS = new WeakMap<object, DecoratedMethod[]>();

const RESOURCES = Symbol('resources');

/**
 * The injection token for the `Holdfast` object. Use it with `inject`, `app.get`, and
 * `overrideProvider`.
 */
export const HOLDFAST: symbol = Symbol('the `database` option of HoldfastModule');

/** Injects the `Holdfast` object. Its `defineJob(name)` returns a handle that enqueues and reads jobs. */
export function InjectHoldfast(): PropertyDecorator & ParameterDecorator {
  return Inject(HOLDFAST);
}

/** Runs a method on a schedule, on one replica at a time, like `locks.schedule`. The method receives the `ScheduledRun`. */
export function Cron(cron: Recurrence, options: CronOptions): MethodDecorator {
  return decorate({ decorator: 'Cron', cron, options });
}

/**
 * Runs a method in a transaction on a schedule, and commits each run exactly once, like `holdfast.schedule`. The method receives
 * the transaction and the `DatabaseScheduledRun`. In `onFailure`, `this` is the provider.
 */
export function DatabaseCron(
  cron: Recurrence,
  options: DatabaseScheduleOptions<never> & Pick<CronOptions, 'name' | 'disabled'>,
): MethodDecorator {
  return decorate({ decorator: 'DatabaseCron', cron, options });
}

/**
 * Makes a method the handler of a job type, like `holdfast.defineJob`. The method receives the payload (or with `cron`, the scheduled
 * run), and then the `Job`. In `onFailure`, `this` is the provider.
 */
export function DefineJob(
  name: string,
  options: (JobOptions<unknown, never, never> | CronJobOptions<unknown, never>) &
    Pick<CronOptions, 'disabled' | 'follow'> = {},
): MethodDecorator {
  return decorate({ decorator: 'DefineJob', options: { ...options, name } });
}

function decorate(definition: Definition): MethodDecorator {
  const { decorator, options } = definition;
  if (typeof options?.name !== 'string') {
    const example = decorator === 'DefineJob' ? "'import'" : "'0 3 * * *', { name: 'report' }";
    throw invalidArgument(
      `@${decorator} needs a name that's the same on every instance, for example @${decorator}(${example}).`,
    );
  }
  if (decorator === 'DatabaseCron' && options.follow)
    throw invalidArgument(
      "@DatabaseCron doesn't support follow, because its method already receives a transaction. For code that doesn't use tx, use @DefineJob(name, { cron, follow: true }).",
    );
  return (prototype, method) => {
    METHODS.set(prototype, [...(METHODS.get(prototype) ?? []), { ...definition, method }]);
  };
}

export class HoldfastModule {
  readonly #resources: Resources;
  readonly #discovery: DiscoveryService;
  readonly #schedules: Schedule[] = [];

  /** @internal */
  constructor(resources: Resources, discovery: DiscoveryService) {
    this.#resources = resources;
    this.#discovery = discovery;
  }

  /**
   * Registers Holdfast with your application. Pass a factory for a lock client, a `Holdfast`
   * object, or both. Throws `invalid-argument` if you pass neither.
   */
  static forRootAsync({
    imports = [],
    inject = [],
    useFactory,
    database,
    drain = '20s',
  }: HoldfastModuleOptions): DynamicModule {
    const drainMs = parseDurationStrict(drain, 'drain');
    const opened: FactoryProvider[] = [];
    if (useFactory) opened.push({ provide: LockClient, inject, useFactory });
    if (database) opened.push({ provide: HOLDFAST, ...database });
    if (opened.length === 0 || opened.some((one) => typeof one.useFactory !== 'function'))
      throw invalidArgument(
        'HoldfastModule: expected { useFactory } for a lock client, { database: { useFactory } } for a Holdfast object, or both',
      );
    const resources: FactoryProvider<Resources> = {
      provide: RESOURCES,
      inject: [LockClient, HOLDFAST].map((token) => ({ token, optional: true })),
      useFactory: (client, holdfast) => ({ client, holdfast, drainMs }),
    };
    return {
      module: HoldfastModule,
      global: true,
      imports: [DiscoveryModule, ...imports],
      providers: [...opened, resources],
      exports: opened.map(({ provide }) => provide),
    };
  }

  /** Starts the schedules and job handlers that your decorators define. NestJS calls this for you. */
  onApplicationBootstrap(): void {
    const wrappers = [...this.#discovery.getProviders(), ...this.#discovery.getControllers()];
    // Several providers may resolve to the same instance.
    const instances = new Set<Record<string | symbol, Callback>>();
    for (const wrapper of wrappers) {
      const [first] = findMethods(wrapper.instance);
      if (!first) continue;
      if (!wrapper.isDependencyTreeStatic()) {
        const text = `${wrapper.name} has a method with @${first.decorator}, but is request-scoped. Use the default scope for the class and everything it injects.`;
        throw invalidArgument(text);
      }
      instances.add(wrapper.instance);
    }
    for (const instance of instances)
      for (const one of findMethods(instance)) this.#start(one, instance);
  }

  #start(definition: DecoratedMethod, instance: Record<string | symbol, Callback>): void {
    const { client, holdfast } = this.#resources;
    const { name, disabled: _, follow, onFailure, ...others } = definition.options;
    const method: Callback = (...args) => instance[definition.method]!(...args);
    const options = {
      ...others,
      ...(onFailure && { onFailure: (onFailure as Callback).bind(instance) }),
    };
    if (follow && !holdfast?.canFollow)
      throw invalidArgument(
        `@${definition.decorator} "${name}" uses the follow option. Pass HoldfastModule.forRootAsync a \`database\` that was created with { follow: followQueries() }.`,
      );
    // `follow` needs the scheduled run (the first argument for `@Cron`) or the `Job` (the second
    // for `@DefineJob`).
    const followed = definition.decorator === 'DefineJob' ? 1 : 0;
    const callback: Callback = follow
      ? (...args) => holdfast!.follow(args[followed] as ScheduledRun, () => method(...args))
      : method;
    if (definition.decorator === 'Cron') {
      this.#schedules.push(
        (client ?? holdfast!.locks).schedule(name, definition.cron, callback, options),
      );
      return;
    }
    if (!holdfast)
      throw invalidArgument(
        `@${definition.decorator} "${name}" needs a database. Pass the \`database\` option to HoldfastModule.forRootAsync.`,
      );
    if (definition.decorator === 'DefineJob') holdfast.defineJob(name, callback, options);
    else holdfast.schedule(name, definition.cron, callback, options);
  }

  /**
   * Waits for running jobs and schedules. NestJS calls this for you, and serves its last requests
   * afterward, so the clients stay open.
   *
   * If the shutdown wasn't triggered by a process signal, this doesn't wait for the lock client's
   * other locks, because the caller is usually a test that may have left some held.
   */
  async beforeApplicationShutdown(signal?: string): Promise<void> {
    const { client, holdfast, drainMs } = this.#resources;
    const stopping = signal
      ? client?.drain(drainMs)
      : Promise.all(this.#schedules.map((schedule) => schedule.stop()));
    await Promise.all([stopping, holdfast?.drain(drainMs)]);
  }

  /** Closes the clients. NestJS calls this for you. */
  async onApplicationShutdown(): Promise<void> {
    await this.#resources.holdfast?.close();
    await this.#resources.client?.close();
  }
}

Inject(RESOURCES)(HoldfastModule, undefined, 0);
Inject(DiscoveryService)(HoldfastModule, undefined, 1);

/**
 * Finds an instance's decorated methods, including inherited ones. If a subclass decorates a method
 * again, its decorators win.
 */
function findMethods(instance: unknown): DecoratedMethod[] {
  const found: DecoratedMethod[] = [];
  if (typeof instance !== 'object') return found;
  for (let at: object | null = instance; at; at = Object.getPrototypeOf(at)) {
    const own = METHODS.get(at) ?? [];
    found.push(...own.filter(({ method }) => !found.some((other) => other.method === method)));
  }
  return found.filter(({ options }) => !options.disabled);
}
