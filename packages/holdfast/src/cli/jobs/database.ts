/** A command's connection to the jobs, effects, and schedules in a database. */

import { waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { withoutCredentials } from '../../base/url.ts';
import { Database } from '../../database/database.ts';
import { createJobService } from '../../database/tables/host.ts';
import type { JobService } from '../../jobs/service.ts';
import { describeCause, HoldfastError } from '../../model/errors.ts';
import type { JobOperations } from '../../model/job-operations.ts';
import { type CliConnection, connectTo } from './drivers.ts';

const CLOSE_MS = 2_000;

export class CommandDatabase {
  readonly #url: string;
  readonly #namespace: string;
  #opening: Promise<JobOperations | undefined> | undefined;
  #connection: CliConnection | undefined;
  #service: JobService<unknown> | undefined;
  #isClosed = false;

  constructor(url: string, namespace: string) {
    this.#url = url;
    this.#namespace = namespace;
  }

  /**
   * Returns `undefined` if no guard has used the database yet. Only success is cached, so the next
   * call checks again.
   */
  async open(): Promise<JobOperations | undefined> {
    let found: JobOperations | undefined;
    try {
      this.#opening ??= this.#openService();
      found = await this.#opening;
      return found;
    } catch (cause) {
      const code = HoldfastError.is(cause) ? cause.code : 'unavailable';
      throw new HoldfastError(code, `${withoutCredentials(this.#url)}: ${describeCause(cause)}`, {
        cause,
      });
    } finally {
      if (!found) this.#opening = undefined;
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#service?.close();
    // A failure to disconnect must not override the command's result.
    await waitAtMost(systemClock, CLOSE_MS, this.#connection?.close()).catch(() => {});
  }

  async #openService(): Promise<JobOperations | undefined> {
    this.#connection ??= await connectTo(this.#url);
    // Close a connection that opened after the command gave up, or the process couldn't exit.
    if (this.#isClosed) {
      await this.close();
      throw new HoldfastError('closed', 'The command has already finished.');
    }
    const source = await this.#connection.findDialect();
    if (!source) return undefined;
    this.#service ??= createJobService(new Database(source, { namespace: this.#namespace }));
    await this.#service.open();
    return this.#service.calls;
  }
}
