/**
 * The contract for a resource that can't store high-water marks, such as a device or a third-party
 * service. A gate sits in front of the resource, stores the marks, and only lets a newer holder in
 * after older holders' callbacks have finished.
 */
import { invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { checkGuardOptions } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import { FileMarks } from '../marks/mark-store.ts';
import {
  type Acceptance,
  TURNSTILE_OPTIONS,
  Turnstile,
  type TurnstileOptions,
} from './turnstile.ts';

/** @beta */
export interface GateOptions extends TurnstileOptions {
  /** The kind of guard, for reports and metrics. @default 'gate' */
  readonly name?: string | undefined;
}

/** @beta */
export interface GateFenceOptions {
  /** The resource that the callback reads or changes. By default, its lock has the same name. */
  readonly resource: string;
  /**
   * How the fencing token is used. Choose `fence` for a callback that only reads. It accepts read
   * locks, and doesn't use up a single-use token.
   * @default 'reusable'
   */
  readonly rule?: TokenRule | 'fence' | undefined;
}

/**
 * What a gate passes to your callback. Call `ensure` between changes to the resource. There's no
 * abort signal, because an aborted request could still take effect after the gate lets the next
 * holder in.
 * @beta
 */
export type GateHandle = Omit<Acceptance, 'cancel' | 'leave' | 'signal'>;

/** @beta */
export interface Gate extends AsyncDisposable {
  /**
   * Durably advances the high-water mark, waits for older holders' callbacks to finish, and then
   * runs yours. Your callback must await every change it makes.
   *
   * Throws `conflict` if an older callback doesn't finish in time. Can also throw `stale-token`,
   * `token-too-old`, `wrong-lock`, or `invalid-token`.
   */
  withFence<T>(
    grant: PresentedGrant,
    callback: (handle: GateHandle) => T | PromiseLike<T>,
    options: GateFenceOptions,
  ): Promise<T>;
  /** Rejects new calls and waits for running ones. Await this before the process exits. */
  close(): Promise<void>;
}

/**
 * Opens a gate, which protects a resource that can't check fencing tokens itself. `marks` is the
 * directory for its high-water marks, which processes on the same machine can share. Remote storage
 * wouldn't be safe, because a gate can't wait for callbacks on another machine.
 *
 * Can throw `invalid-argument`, `unsupported`, or `storage-failed`.
 * @beta
 */
export async function openGate(marks: string | URL, options: GateOptions = {}): Promise<Gate> {
  checkGuardOptions(options, { ...TURNSTILE_OPTIONS, name: 'string' });
  const turnstile = new Turnstile(FileMarks.open(marks, options), options, options.name ?? 'gate');
  const withFence: Gate['withFence'] = async (grant, callback, entry) => {
    if (typeof callback !== 'function')
      throw invalidArgument(
        'The callback must be a function. Call `withFence(grant, callback, { resource })`.',
      );
    checkOptions(entry, { resource: 'string', rule: true });
    const use = entry.rule === 'fence' ? entry.rule : checkRule(entry.rule);
    const {
      cancel,
      leave,
      signal: _,
      ...handle
    } = await turnstile.enter(grant, entry.resource, use);
    try {
      return await callback(handle);
    } catch (error) {
      // Some of the callback's steps may still be running, and earlier ones may have made changes.
      cancel();
      throw withOutcome(error, 'unknown');
    } finally {
      leave();
    }
  };
  const close = () => turnstile.close();
  return { withFence, close, [Symbol.asyncDispose]: close };
}
