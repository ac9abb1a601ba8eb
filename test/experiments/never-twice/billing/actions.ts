/**
 * Implements each operator action three ways: as a library call, a console request, and a CLI
 * command.
 */
import type { JobOperations } from '../../../../packages/holdfast/src/model/job-operations.ts';
import type {
  EffectReport,
  JobFilter,
  JobId,
} from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Query } from './tools.ts';

export type Decision = EffectReport['actions'][number];

export interface Action {
  readonly call: (db: JobOperations) => Promise<unknown>;
  /** The console request, or undefined if the console doesn't offer this action. */
  readonly query: Query | undefined;
  readonly words: readonly string[];
  readonly body?: string;
}

export function repairJob(
  verb: 'retry' | 'restart' | 'cancel',
  { name, id }: JobId,
  force = false,
): Action {
  return {
    call: (db) => db.jobs[verb](name, id, force ? { force } : {}),
    query: { api: `${verb}-job`, name, id, force: String(force) },
    words: ['jobs', verb, name, id, ...(force ? ['--force'] : [])],
  };
}

export function repairFailed(verb: 'retry' | 'cancel', { name, parent }: JobFilter): Action {
  return {
    call: (db) => db.jobs[`${verb}Failed`]({ name, parent }),
    query: {
      api: `${verb}-failed`,
      name: name ?? '',
      parentName: parent?.name ?? '',
      parentId: parent?.id ?? '',
    },
    words: ['jobs', verb, '--failed', name ?? `--run=${parent!.name}/${parent!.id}`],
  };
}

export function resolveEffect(
  { id, version }: EffectReport,
  decision: Decision,
  response?: string,
): Action {
  return {
    call: (db) =>
      db.effects.resolve(id, decision === 'response' ? { response } : decision, { version }),
    query: { api: 'resolve-effect', id, decision, version },
    words: ['effects', 'resolve', id, decision, `--version=${version}`],
    ...(decision === 'response' && { body: JSON.stringify(response) }),
  };
}

export function runNow(extra: boolean): Action {
  return {
    call: (db) => db.schedules.trigger('billing', { extra }),
    query: { api: 'run', name: 'billing', extra: String(extra) },
    words: ['cron', 'run', 'billing', ...(extra ? ['--extra'] : [])],
  };
}

export function changeSchedule(verb: 'pause' | 'resume' | 'remove', name = 'billing'): Action {
  return {
    call: (db) => db.schedules[verb](name),
    query: verb === 'remove' ? undefined : { api: verb, name },
    words: ['cron', verb === 'remove' ? 'rm' : verb, name],
  };
}
