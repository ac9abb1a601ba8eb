/**
 * The contract for a resource that cannot store marks, such as a device or a foreign service. A gate stands in front of
 * it, keeps the marks, and lets a newer holder in only after the work of older holders has ended.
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
  /** What the work reads or changes. By default its lock has the same name. */
  readonly resource: string;
  /** `fence` is for work that only reads: it admits readers, and leaves a single-use token unused. @default 'reusable' */
  readonly rule?: TokenRule | 'fence' | undefined;
}

/**
 * Call `ensure` between two effects. There is no signal, because an aborted request may still take effect after the gate
 * has let the next holder in.
 * @beta
 */
export type GateHandle = Omit<Acceptance, 'cancel' | 'leave' | 'signal'>;

/** @beta */
export interface Gate extends AsyncDisposable {
  /**
   * Raises the mark durably, waits for the work of older holders, and runs this work. The work must await all its
   * effects. Errors: `stale-token`, `token-too-old`, `wrong-lock`, `invalid-token`; `conflict` if older work does not end.
   */
  withFence<T>(
    grant: PresentedGrant,
    callback: (handle: GateHandle) => T | PromiseLike<T>,
    options: GateFenceOptions,
  ): Promise<T>;
  /** Refuses new calls, and waits for those that have begun. Await it before the process ends. */
  close(): Promise<void>;
}

/**
 * `marks` is a directory, which processes of one machine may share. No other store would be safe, because a gate cannot
 * wait for work on another machine. Errors: `invalid-argument`, `unsupported`, `storage-failed`.
 * @beta
 */
export async function openGate(marks: string | URL, options: GateOptions = {}): Promise<Gate> {
  checkGuardOptions(options, { ...TURNSTILE_OPTIONS, name: 'string' });
  const turnstile = new Turnstile(FileMarks.open(marks, options), options, options.name ?? 'gate');
  const withFence: Gate['withFence'] = async (grant, callback, entry) => {
    if (typeof callback !== 'function')
      throw invalidArgument('expected withFence(grant, callback, { resource })');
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
      // Other steps of the work may still run, and earlier ones may have had effects.
      cancel();
      throw withOutcome(error, 'unknown');
    } finally {
      leave();
    }
  };
  const close = () => turnstile.close();
  return { withFence, close, [Symbol.asyncDispose]: close };
}
