/**
 * Tracks statements that are waiting for a response, so that we can fail them ourselves. Some
 * clients would wait forever on an unresponsive connection.
 */

export class RunningStatements {
  readonly #rejects = new Set<(error: unknown) => void>();
  #responses = 0;

  /** How many statements have succeeded. An error doesn't count, because it may not have come from the server. */
  get responses(): number {
    return this.#responses;
  }

  get isEmpty(): boolean {
    return this.#rejects.size === 0;
  }

  /** Settles like the statement, unless `fail` comes first. */
  add<T>(statement: PromiseLike<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    this.#rejects.add(reject);
    statement.then((result) => {
      this.#responses++;
      resolve(result);
    }, reject);
    return promise.finally(() => this.#rejects.delete(reject));
  }

  fail(error: unknown): void {
    for (const reject of this.#rejects) reject(error);
  }
}
