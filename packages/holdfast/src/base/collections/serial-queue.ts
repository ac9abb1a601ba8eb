/** Runs async functions one at a time, in order. A failure doesn't stop the queue. */
export class SerialQueue {
  #last: Promise<unknown> = Promise.resolve();

  next<T>(callback: () => Promise<T>): Promise<T> {
    const mine = this.#last.then(callback, callback);
    this.#last = mine.catch(() => {});
    return mine;
  }
}
