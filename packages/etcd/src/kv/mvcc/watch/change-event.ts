/**
 * Builds the event for a change. All watches share the event regardless of their range, so its
 * value is only copied once.
 */
import { EMPTY } from 'holdfast/internal';
import type { Revision } from '../../model/transaction.ts';
import { type Event, weighEvents } from '../../model/watch/watch.ts';
import { decodeVersion, type LoggedChange } from '../layout.ts';

export class ChangeEvent {
  readonly revision: Revision;
  readonly #change: LoggedChange;
  #plain: Event | undefined;
  #withPrevKv: Event | undefined;

  constructor(change: LoggedChange, revision: Revision) {
    this.#change = change;
    this.revision = revision;
  }

  get isPut(): boolean {
    return this.#change.after !== undefined;
  }

  /** The estimated memory of the event; 0 if no watch has needed it. */
  get sizeBytes(): number {
    const event = this.#withPrevKv ?? this.#plain;
    return event ? weighEvents([event]) : 0;
  }

  event(prevKv: boolean): Event {
    this.#plain ??= decodeEvent(this.#change, this.revision);
    const { before } = this.#change;
    if (!prevKv || !before) return this.#plain;
    this.#withPrevKv ??= { ...this.#plain, prevKv: decodeVersion(this.#plain.kv.key, before) };
    return this.#withPrevKv;
  }
}

function decodeEvent(change: LoggedChange, modRevision: Revision): Event {
  const key = change.key.slice();
  if (change.after) return { type: 'put', kv: decodeVersion(key, change.after) };
  const tombstone = { key, value: EMPTY, createRevision: 0, modRevision, version: 0, lease: 0n };
  return { type: 'delete', kv: tombstone };
}
