/** The databases that have a guard. */
import type { Store } from './notes.ts';

/** Each store is imported lazily, so that a process only loads the client that it uses. */
export const STORES = {
  postgres: async (): Promise<Store> => (await import('./postgres.ts')).store,
  mysql: async (): Promise<Store> => (await import('./mysql.ts')).store,
  sqlite: async (): Promise<Store> => (await import('./sqlite.ts')).store,
  mongodb: async (): Promise<Store> => (await import('./mongodb.ts')).store,
} as const;

export type StoreName = keyof typeof STORES;

export const STORE_PACKAGES = {
  mongod: 'conda-forge:mongodb',
} as const;
