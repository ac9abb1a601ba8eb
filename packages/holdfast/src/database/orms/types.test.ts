/** Type tests, which are checked by the compiler. */
import type { EntityManager as MikroManager, MikroORM } from '@mikro-orm/mysql';
import type { BetterSQLite3Database } from 'drizzle-orm/better-sqlite3';
import type { MySql2Database } from 'drizzle-orm/mysql2';
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { Pool as CallbackPool } from 'mysql2';
import type { Connection, Pool, PoolConnection } from 'mysql2/promise';
import type pg from 'pg';
import type { Sequelize, Transaction } from 'sequelize';
import type { DataSource, EntityManager, QueryRunner } from 'typeorm';
import { expectTypeOf, it } from 'vitest';
import type { MysqlClient, MysqlTransaction } from '../mysql/index.ts';
import type { PostgresClient, TransactionOf } from '../postgres/index.ts';

type OnBoth<C> = [TransactionOf<C>, MysqlTransaction<C>];

it("the callback gets the ORM's own transaction type", () => {
  expectTypeOf<OnBoth<DataSource>>().toEqualTypeOf<[EntityManager, EntityManager]>();
  expectTypeOf<OnBoth<Sequelize>>().toEqualTypeOf<[Transaction, Transaction]>();
  expectTypeOf<OnBoth<MikroORM>>().toEqualTypeOf<[MikroORM['em'], MikroORM['em']]>();
  expectTypeOf<OnBoth<MikroManager>>().toEqualTypeOf<[MikroManager, MikroManager]>();
  expectTypeOf<MysqlTransaction<Pool>>().toEqualTypeOf<PoolConnection>();
});

it('a client that is not supported is a type error', () => {
  type Others =
    | EntityManager
    | QueryRunner
    | Transaction
    | Connection
    | CallbackPool
    | BetterSQLite3Database
    | { transaction(): void };
  expectTypeOf<Extract<Others | Pool | MySql2Database, PostgresClient>>().toBeNever();
  expectTypeOf<Extract<Others | pg.Pool | NodePgDatabase, MysqlClient>>().toBeNever();
});
