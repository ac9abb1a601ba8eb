/** Notices the writes that the work of a guarded transaction sends past its `tx`. */
import { deferred } from '../base/deferred.ts';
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

/** A report must not change the statement, so only the text can tell a write. It misses `select f()`. */
const WRITE =
  /^((insert|update|delete|merge|truncate|call|create|alter|drop)\b|copy\b.*\bfrom\s+stdin\b|with\b.*[()]\s*(insert|update|delete|merge)\b)/is;
const PROBLEM =
  'a write has bypassed the tx of its work, whose lock does not protect it, and whose rollback does not undo it. Send it through tx, or leave on purpose with holdfast.outside(() => …)';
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

  /** Logs each stack once, and without the statement, which may contain personal data. */
  async #report(given: Scope['traces']): Promise<void> {
    const traces = (await given) ?? [];
    const trace = traces.find(findCaller) ?? traces[0];
    const stack = trace?.stack?.replace(/^.*\n/, '') ?? '';
    if (this.#reported.has(stack) || this.#reported.size >= REPORTS_MAX) return;
    this.#reported.add(stack);
    const place = trace ? findCaller(trace) : undefined;
    this.#log('warn', place ? `at ${place}, ${PROBLEM}` : PROBLEM, { stack, isAboutUsage: true });
  }
}

export function needsTraces(scope: Scope | undefined): boolean {
  return scope !== undefined && !scope.traces && listRules(scope, 'bypass').length > 0;
}

/** Calls a method that will send a query later, and keeps the stack of its caller for a report. */
export function runWithTraces(call: () => unknown): unknown {
  const scope = currentScope();
  if (!needsTraces(scope)) return call();
  const atStart = captureTrace();
  const traces = deferred<Error[]>();
  const result = runInScope({ ...scope!, traces: traces.promise }, call);
  // Drizzle and Prisma start a query when it is awaited. Its caller shows only in the async stack of the answer.
  if (result instanceof Promise)
    return result.finally(() => traces.resolve([atStart, captureTrace()]));
  traces.resolve([atStart]);
  return result;
}
