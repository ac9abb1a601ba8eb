/** Generates projects for two real migration tools. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export interface Tool {
  /** `first` is a shell command that applies the first migration, and `all` applies all of them. */
  readonly first: string;
  readonly all: string;
  /** Writes the project's files. Each step is a migration, given as a list of SQL statements. */
  write(project: string, steps: readonly (readonly string[])[]): void;
}

export const KNEX: Tool = {
  first: 'knex migrate:up',
  all: 'knex migrate:latest',
  write(project, steps) {
    save(
      project,
      'knexfile.js',
      `module.exports = { client: 'pg', connection: process.env.DATABASE_URL };`,
    );
    for (const [index, step] of steps.entries()) {
      save(
        project,
        `migrations/${index}.cjs`,
        `exports.config = { transaction: ${!step.join().includes('concurrently')} };
         exports.up = async (knex) => { for (const sql of ${JSON.stringify(step)}) await knex.raw(sql); };
         exports.down = async () => {};`,
      );
    }
  },
};

export const DRIZZLE_KIT: Tool = {
  first: 'drizzle-kit migrate --config first.config.js',
  all: 'drizzle-kit migrate --config all.config.js',
  write(project, steps) {
    for (const [out, chosen] of Object.entries({ first: steps.slice(0, 1), all: steps })) {
      save(
        project,
        `${out}.config.js`,
        `module.exports = { dialect: 'postgresql', out: '${out}', dbCredentials: { url: process.env.DATABASE_URL } };`,
      );
      const entries = chosen.map((_, idx) => ({
        idx,
        when: idx + 1,
        tag: `${idx}`,
        breakpoints: true,
      }));
      save(project, `${out}/meta/_journal.json`, JSON.stringify({ entries }));
      for (const [index, step] of chosen.entries()) {
        save(project, `${out}/${index}.sql`, step.join(';\n--> statement-breakpoint\n'));
      }
    }
  },
};

function save(project: string, name: string, text: string): void {
  const path = join(project, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}
