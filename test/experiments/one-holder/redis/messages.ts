/** Definitions that `prove redis-faults` shares with its workers. */
import type { RedisOptions } from 'ioredis';

export const TTL_MS = 2_000;
export const SIDES = ['holdfast', 'redlock'] as const;
export type Side = (typeof SIDES)[number];

/**
 * Workers read `value` and write it back, while SQL increments `writes` atomically. The difference
 * between them is the number of lost updates.
 */
export const TABLES = `
  create table counters (side text primary key, value int default 0, writes int default 0);
  insert into counters values ('holdfast'), ('redlock');
  create table runs (side text, second bigint)`;

/**
 * The workers' Redis login. If it isn't allowed to call `INFO`, Holdfast can't tell one server from
 * another.
 */
export const LOGIN = { username: 'worker', password: 'secret' } as const;

export interface Settings {
  readonly side: Side;
  readonly redis: Pick<RedisOptions, 'host' | 'port' | 'sentinels' | 'name'>;
  readonly databaseUrl: string;
  readonly hasInfo: boolean;
}

/**
 * `delay` holds the next write after its final lock check, until `deliver` arrives. Renewals
 * continue in the meantime.
 */
export type Command = 'delay' | 'deliver';

export type Event =
  | { readonly type: 'ready' | 'delayed' | 'written' | 'refused' }
  | { readonly type: 'granted'; readonly token: number; readonly backendId: string | undefined };
