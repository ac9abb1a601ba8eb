/** `holdfast.jobs`, `holdfast.effects`, and `holdfast.schedules`. Most programs never call them, so each loads its code on first use. */
import type { JobOperations } from '../../model/job-operations.ts';
import type { Worker } from '../worker/worker.ts';

type AsyncMethods<T> = Record<keyof T, (...args: never[]) => Promise<unknown>>;

export function createOperations(worker: Worker): JobOperations {
  const { tables } = worker.services;
  return {
    jobs: loadOnDemand(async () => (await import('./jobs.ts')).operateJobs(worker), {
      overview: true,
      list: true,
      get: true,
      retry: true,
      restart: true,
      cancel: true,
      retryFailed: true,
      cancelFailed: true,
    }),
    effects: loadOnDemand(async () => (await import('./effects.ts')).operateEffects(tables), {
      list: true,
      get: true,
      resolve: true,
    }),
    schedules: loadOnDemand(async () => (await import('./schedules.ts')).operateSchedules(tables), {
      list: true,
      history: true,
      trigger: true,
      pause: true,
      resume: true,
      remove: true,
    }),
    jobBrowser: loadOnDemand(async () => (await import('./browser/index.ts')).browseJobs(tables), {
      list: true,
      count: true,
      search: true,
      activity: true,
      history: true,
    }),
  };
}

/** Returns an object whose methods forward to the result of `load`. The compiler checks that `methods` names them all. */
function loadOnDemand<T extends AsyncMethods<T>>(
  load: () => Promise<T>,
  methods: Record<keyof NoInfer<T>, true>,
): T {
  let loaded: T | undefined;
  const forward =
    (name: keyof T) =>
    async (...args: never[]) => {
      loaded ??= await load();
      return await loaded[name](...args);
    };
  const entries = Object.keys(methods).map((name) => [name, forward(name as keyof T)]);
  return Object.fromEntries(entries);
}
