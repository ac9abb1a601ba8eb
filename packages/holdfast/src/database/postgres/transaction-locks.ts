/**
 * Transaction locks. When the lock backend is in the guarded database, the transaction itself can
 * be the lock, which takes one commit and no lease or token. A transaction lock yields to any
 * request in the lock's queue, so it's still mutually exclusive with leases. See
 * `sql/001d-transaction-locks.sql`.
 */

import type { BackendLocation } from '../../backend/contract.ts';
import type { Random } from '../../base/random.ts';
import type { ClientContext } from '../../client/context.ts';
import { requesterName } from '../../client/report/describe-queue.ts';
import { asActivity } from '../../client/session/activity.ts';
import { SERVER_ID } from '../../postgres/facts.ts';
import { TransactionLabel } from '../../postgres/transaction-label.ts';
import type { TransactionLocks } from '../dialect.ts';
import type { Plan } from '../transaction.ts';
import type { ResultText } from './gate.ts';
import { call, literal } from './literal.ts';

export class PostgresLocks implements TransactionLocks {
  readonly #context: ClientContext;
  readonly #evaluate: (expression: string) => Promise<ResultText>;
  readonly #holder: string;
  /** Forked from the system's random generator, which is too slow to call for every transaction. */
  readonly #random: Random;
  /** All calls share a single lookup of the backend. */
  #locating: Promise<unknown> | undefined;
  #backend: BackendLocation | undefined;

  constructor(context: ClientContext, evaluate: (expression: string) => Promise<ResultText>) {
    this.#context = context;
    this.#evaluate = evaluate;
    this.#random = context.random.fork();
    this.#holder = requesterName(context.identity);
  }

  get backendId(): string | undefined {
    return this.#backend?.backendId;
  }

  /**
   * Checks whether the lock backend is in the guarded database, and registers it there if so.
   * Throws `unsupported` if the database only has a copy of the backend.
   */
  locate(): Promise<unknown> {
    this.#locating ??= asActivity(this.#context.requests.activity, () => this.#pin()).catch(
      (error) => {
        this.forgetBackend();
        throw error;
      },
    );
    return this.#locating;
  }

  /** Makes the next call search for the backend again. */
  forgetBackend(): void {
    this.#backend = undefined;
    this.#locating = undefined;
  }

  /** Each transaction needs its own label, which its joined calls share. */
  createLabel(): TransactionLabel {
    return new TransactionLabel(this.#random);
  }

  /** Returns a SQL expression that takes all the locks or none. It's null in the latter case. */
  holdSql(
    { names, waitMs }: NonNullable<Plan['hold']>,
    label: TransactionLabel,
    idleMs: number,
  ): string {
    if (!this.#backend) return 'null::text';
    const { schema, backendId } = this.#backend;
    const keys = label.extend(names, { holder: this.#holder, backendId });
    const list = literal(names);
    return `holdfast_guard.hold(${list}, '${schema}', "${schema}".hold_names(${list}, '{${keys}}', ${Math.ceil(waitMs)}, ${idleMs}), ${idleMs})`;
  }

  async #pin(): Promise<void> {
    const { backend, namespace } = this.#context;
    const location = await backend.locate?.();
    if (!location) return await this.#rejectCopy((await backend.status()).backendId);
    const { schema, backendId, role, server } = location;
    // A copy of a database has the same backend ID as the original. To tell them apart, we check
    // that the guard and the backend are connected to the same running server.
    if ((await this.#evaluate(SERVER_ID)) !== server) {
      const hasRestarted = (await backend.locate!())!.server !== server;
      return await (hasRestarted ? this.#pin() : this.#rejectCopy(backendId));
    }
    // The backend has to be able to terminate a transaction whose process is paused mid-statement,
    // which requires the privileges of the guard's role.
    const mayEnd = `pg_catalog.pg_has_role(${literal(role)}::pg_catalog.regrole::pg_catalog.oid, session_user::pg_catalog.text, 'usage')`;
    const pin = call('pin_backend', namespace, schema, backendId);
    if ((await this.#evaluate(`${pin} and ${mayEnd}`)) === 'true') this.#backend = location;
  }

  /** Fails if the guarded database has another backend with the same backend ID, as after a restore or `holdfast store copy`. */
  async #rejectCopy(backendId: string | undefined): Promise<void> {
    await this.#evaluate(call('reject_copy', backendId));
  }
}
