/** Each action of an operator, as a call of the library, as a request to the console, and as a command. */
import type {
  EffectReport,
  JobFilter,
  JobId,
  JobOperations,
} from '../../../../packages/holdfast/src/model/work.ts';
import type { Query } from './tools.ts';

export type Decision = EffectReport['actions'][number];

export interface Action {
  readonly call: (db: JobOperations) => Promise<unknown>;
  /** Absent if the console does not offer the action. */
  readonly query: Query | undefined;
  readonly words: readonly string[];
  readonly body?: string;
}

export function repairJob(
  verb: 'retry' | 'restart' | 'cancel',
  { name, id }: JobId,
  again = false,
): Action {
  return {
    call: (db) => db.jobs[verb](name, id, again ? { again } : {}),
    query: { api: `${verb}-job`, name, id, again: String(again) },
    words: ['jobs', verb, name, id, ...(again ? ['--again'] : [])],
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
    words: ['jobs', verb, '--failed', name ?? `--tick=${parent!.name}/${parent!.id}`],
  };
}

export function resolveEffect(
  { id, version }: EffectReport,
  decision: Decision,
  answer?: string,
): Action {
  return {
    call: (db) =>
      db.effects.resolve(id, decision === 'answer' ? { answer } : decision, { version }),
    query: { api: 'resolve-effect', id, decision, version },
    words: ['effects', 'resolve', id, decision, `--version=${version}`],
    ...(decision === 'answer' && { body: JSON.stringify(answer) }),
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
