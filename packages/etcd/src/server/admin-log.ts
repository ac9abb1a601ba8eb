/**
 * Logs administrative actions: who did what, and whether it succeeded. Only the fields selected
 * here are logged, so passwords, tokens, and values never appear.
 */

import { type Clock, HoldfastError } from 'holdfast';
import type { Bytes } from 'holdfast/internal';
import { printable } from '../base/keys.ts';
import type { Method } from '../wire/messages/descriptor.ts';
import { AlarmAction, AlarmType } from '../wire/messages/gen/rpc.ts';
import {
  AuthService as Auth,
  ExtensionsService,
  KVService,
  MaintenanceService,
} from '../wire/messages/methods.ts';
import type { Authorizer } from './access/authorizer.ts';
import type { Call } from './call.ts';
import { LimitedLog } from './limited-log.ts';
import type { Log } from './log.ts';
import type { Handler, RequestOf } from './services/service.ts';

/** Names the subject of a request. Returns undefined if the request only reads. */
type Describe<T> = (request: T) => string | undefined;

const TEXT_LENGTH_MAX = 512;
/** Lines that clients other than operators may cause at once. After them, one a second is logged. */
const BURST_LINES = 64;
const RIGHTS = ['read', 'write', 'readwrite'];

const ACTS = new Map([
  act(Auth.AuthEnable),
  act(Auth.AuthDisable),
  act(Auth.UserAdd, ({ name }) => name),
  act(Auth.UserDelete, ({ name }) => name),
  act(Auth.UserChangePassword, ({ name }) => name),
  act(Auth.UserGrantRole, ({ user, role }) => `${user} ${role}`),
  act(Auth.UserRevokeRole, ({ name, role }) => `${name} ${role}`),
  act(Auth.RoleAdd, ({ name }) => name),
  act(Auth.RoleDelete, ({ role }) => role),
  act(Auth.RoleGrantPermission, ({ name, perm }) =>
    perm ? `${name} ${RIGHTS[perm.permType]} ${formatRange(perm)}` : name,
  ),
  act(Auth.RoleRevokePermission, (request) => `${request.role} ${formatRange(request)}`),
  act(ExtensionsService.RaiseEpoch, ({ epochNumber, above }) =>
    epochNumber === 0 && above === 0 ? undefined : `at least ${epochNumber}, tokens above ${above}`,
  ),
  act(ExtensionsService.RotateSigningKeys, ({ discard }) => (discard ? 'discard' : '')),
  act(KVService.Compact, ({ revision }) => `before revision ${revision}`),
  act(MaintenanceService.Alarm, ({ action, alarm }) =>
    action === AlarmAction.GET
      ? undefined
      : `${nameIn(AlarmAction, action)} ${nameIn(AlarmType, alarm)}`,
  ),
  act(MaintenanceService.Defragment),
  act(MaintenanceService.Snapshot),
]);

export class AdminLog {
  readonly #log: Log;
  readonly #clock: Clock;
  readonly #authorizer: Authorizer;
  /** One for each user, so that no user can hide the acts of another. */
  readonly #limited = new Map<string | undefined, LimitedLog>();

  constructor(log: Log, clock: Clock, authorizer: Authorizer) {
    this.#log = log;
    this.#clock = clock;
    this.#authorizer = authorizer;
  }

  /** Makes the handler of an administrative method log its calls. Returns other handlers as they are. */
  logged(handler: Handler): Handler {
    const describe = ACTS.get(handler.method);
    if (!describe) return handler;
    const begin = (request: unknown, call: Call): ((error?: unknown) => void) => {
      const subject = describe(request as never);
      return subject === undefined ? () => {} : this.#begin(handler.method.name, subject, call);
    };
    if (handler.kind === 'unary') {
      const run = async (request: never, call: Call): Promise<object> => {
        const end = begin(request, call);
        try {
          const response = await handler.run(request, call);
          end();
          return response;
        } catch (error) {
          end(error);
          throw error;
        }
      };
      return { ...handler, run };
    }
    return {
      ...handler,
      async *run(requests: AsyncIterable<never>, call: Call) {
        const end = begin({}, call);
        let failure: unknown = new HoldfastError('cancelled', 'The client disconnected.');
        try {
          yield* handler.run(requests, call);
          failure = undefined;
        } catch (error) {
          failure = error;
          throw error;
        } finally {
          end(failure);
        }
      },
    };
  }

  /** Returns a function that logs a line about the caller. */
  about({ identity, address, certificate }: Call): Log {
    const user = this.#authorizer.isLoggedIn(identity) ? identity.user : undefined;
    const isOperator = this.#authorizer.isOperator(identity);
    const limited = this.#limited.get(user) ?? new LimitedLog(this.#log, this.#clock, BURST_LINES);
    this.#limited.set(user, limited);
    return (level, message, details) => {
      const texts = Object.entries({ ...details, user, address, certificate })
        .filter(([, value]) => value)
        .map(([name, value]) => [name, String(value).slice(0, TEXT_LENGTH_MAX)]);
      if (isOperator) this.#log(level, message, Object.fromEntries(texts));
      else limited.write(level, message, Object.fromEntries(texts));
    };
  }

  /** Identifies the caller before the act, which may end the caller's own login. */
  #begin(act: string, subject: string, call: Call): (error?: unknown) => void {
    const log = this.about(call);
    return (error) => {
      if (error === undefined) return log('info', 'admin action', { act, subject });
      const { outcome, message: reason } = HoldfastError.from(error);
      log('warn', 'admin action failed', { act, subject, outcome, reason });
    };
  }
}

function act<M extends Method>(
  method: M,
  describe: Describe<RequestOf<M>> = () => '',
): [Method, Describe<never>] {
  return [method, describe];
}

function formatRange({ key, rangeEnd }: { readonly key: Bytes; readonly rangeEnd: Bytes }): string {
  return rangeEnd.length === 0 ? printable(key) : `[${printable(key)}, ${printable(rangeEnd)})`;
}

function nameIn(names: Readonly<Record<string, number>>, value: number): string {
  return Object.keys(names).find((name) => names[name] === value) ?? String(value);
}
