/**
 * Checks that hosts in different time zones compute the same year of runs for schedules in eight
 * zones.
 */
import { fork } from 'node:child_process';
import type { Context } from '../../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { nextMessage } from '../../support/child.ts';
import type { Part } from './part.ts';

const HOSTS = ['UTC', 'Europe/Berlin', 'America/New_York', 'Asia/Tokyo', 'Australia/Lord_Howe'];

interface Moments {
  readonly runs: number;
  readonly contradictions: number;
  readonly hash: string;
}

export async function compareHosts({ cleanup }: Context): Promise<Part> {
  const program = new URL('./moments.ts', import.meta.url).pathname;
  const responses: Moments[] = [];
  for (const TZ of HOSTS) {
    const child = fork(program, { execArgv: SOURCE_FLAGS, env: { ...process.env, TZ } });
    cleanup(() => child.kill('SIGKILL'));
    responses.push(await nextMessage<Moments>(child));
  }
  const lists = new Set(responses.map(({ hash }) => hash)).size;
  const contradictions = responses.reduce((sum, one) => sum + one.contradictions, 0);
  return {
    ok: lists === 1 && contradictions === 0,
    results: {
      'runs of a year in eight zones': responses[0]!.runs,
      [`lists of them from ${HOSTS.length} hosts`]: lists,
      'contradictory answers': contradictions,
    },
  };
}
