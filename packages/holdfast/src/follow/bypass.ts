/** Detects writes that a guarded transaction's callback makes without going through its `tx`. */
import type { Log } from '../client/log.ts';
import type { Transaction } from '../database/transaction.ts';
import { invalidArgument } from '../model/errors.ts';
import { captureTrace, findCaller } from '../model/trace.ts';
import {
  currentScope,
  type GuardedDatabase,
  listRules,
  READ_ONLY,
  type Rule,
  runInScope,
  type Scope,
} from './scope.ts';

/**
 * Logging must not change how a statement runs, so we can only recognize writes from their SQL.
 * This misses `select f()`.
 */
const WRITE =
  /^((insert|update|delete|merge|truncate|call|create|alter|drop)\b|copy\b.*\bfrom\s+stdin\b|with\b.*[()]\s*(insert|update|delete|merge)\b)/is;
const PROBLEM =
  "A write bypassed its callback's `tx`, so it isn't protected by the lock and won't be rolled back with the transaction. Send it through `tx`, or wrap it in `holdfast.outside(() => …)` if that's intentional.";
const REPORTS_MAX = 100;

export class Bypasses {
  readonly #log: Log;
  readonly #isStrict: boolean;
  readonly #reported = new Set<string>();

  constructor(log: Log, isStrict: boolean) {
    this.#log = log;
    this.#isStrict = isStrict;
  }

  createRule(database: GuardedDatabase, transaction: Transaction): Rule {
    return {
      kind: 'bypass',
      database,
      get isLifted() {
        return transaction.hasCommitted;
      },
      createCheck: this.#isStrict ? () => ({ sql: READ_ONLY }) : undefined,
      observe: (statements, traces) => {
        if (statements.some((statement) => WRITE.test(statement))) void this.#report(traces);
      },
      createRejection: () => invalidArgument(PROBLEM),
    };
  }

  /**
   * Logs each stack trace once. The statement is omitted because it could contain personal data.
   */
  async #report(given: Scope['traces']): Promise<void> {
    const traces = (await given) ?? [];
    const trace = traces.find(findCaller) ?? traces[0];
    const stack = trace?.stack?.replace(/^.*\n/, '') ?? '';
    if (this.#reported.has(stack) || this.#reported.size >= REPORTS_MAX) return;
    this.#reported.add(stack);
    const place = trace ? findCaller(trace) : undefined;
    this.#log('warn', place ? `${PROBLEM} The write was made at ${place}.` : PROBLEM, {
      stack,
      isAboutUsage: true,
    });
  }
}

export function needsTraces(scope: Scope | undefined): boolean {
  return scope !== undefined && !scope.traces && listRules(scope, 'bypass').length > 0;
}

/** Calls a method that sends a query later, and saves the caller's stack trace for the warning. */
export function runWithTraces(call: () => unknown): unknown {
  const scope = currentScope();
  if (!needsTraces(scope)) return call();
  const atStart = captureTrace();
  const traces = Promise.withResolvers<Error[]>();
  const result = runInScope({ ...scope!, traces: traces.promise }, call);
  // Drizzle and Prisma only start a query when it's awaited, so the caller only appears in the
  // response's async stack trace.
  if (result instanceof Promise)
    return result.finally(() => traces.resolve([atStart, captureTrace()]));
  traces.resolve([atStart]);
  return result;
}
