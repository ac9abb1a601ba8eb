// A scheduler strategy for Vendure. Each task runs on one worker, and the database rejects writes
// from a worker that has been replaced.
import type { Injector, ScheduledTask, SchedulerStrategy } from '@vendure/core';
import { ConfigService, Logger, ProcessContext, TransactionalConnection } from '@vendure/core';
import { CronTime } from 'cron-time-generator';
import type { Job } from 'holdfast';
import { type CanFollow, followQueries } from 'holdfast/follow';
import { createHoldfast, type Holdfast } from 'holdfast/postgres';

export class HoldfastScheduler implements SchedulerStrategy {
  injector!: Injector;
  holdfast!: Holdfast<unknown> & CanFollow;

  async init(injector: Injector) {
    const { rawConnection } = injector.get(TransactionalConnection);
    this.injector = injector;
    this.holdfast = await createHoldfast(rawConnection, { follow: followQueries() });
  }

  destroy = () => this.holdfast.close({ drain: '10s' });

  registerTask(task: ScheduledTask) {
    const all = this.injector.get(ConfigService).schedulerOptions;
    if (all.runTasksInWorkerOnly && !this.injector.get(ProcessContext).isWorker) return;
    const { schedule, timeout = '60s', timezone = all.timezone } = task.options;
    const cron = typeof schedule === 'function' ? schedule(CronTime) : schedule;
    const run = (_: unknown, job: Job<unknown>) =>
      this.holdfast
        .follow(job, () => task.execute(this.injector))
        .catch((error) => {
          Logger.error(`Scheduled task "${task.id}" failed: ${error}`);
          throw error;
        });
    // Use `atMostOnce`, because Vendure's tasks aren't written to be retried after an interruption.
    this.holdfast.defineJob(task.id, run, {
      cron,
      timeout: timeout,
      timeZone: timezone,
      atMostOnce: true,
    });
  }

  // Holdfast decides when tasks run, so Vendure's own timer has nothing to do.
  executeTask = () => () => {};

  async triggerTask({ id }: ScheduledTask) {
    const { last } = (await this.holdfast.schedules.list()).find(({ name }) => name === id) ?? {};
    // Retrying a failed `atMostOnce` job requires confirmation. Clicking the dashboard's button
    // counts as confirming, so pass `force`.
    if (last?.state === 'failed') await this.holdfast.jobs.retry(id, last.id, { force: true });
    else await this.holdfast.schedules.trigger(id, { extra: true });
  }

  async updateTask({ id, enabled }: { id: string; enabled?: boolean }) {
    await this.holdfast.schedules[enabled === false ? 'pause' : 'resume'](id);
    return (await this.getTask(id))!;
  }

  getTask = async (id: string) => (await this.getTasks()).find((task) => task.id === id);

  async getTasks() {
    const reports = (await this.holdfast.schedules.list()).map(
      async ({ name: id, isPaused, last }) => {
        const { items } = await this.holdfast.schedules.history(id);
        const ended = items.find(({ state }) => state === 'completed' || state === 'failed');
        const result = ended && (await this.holdfast.jobs.get(id, ended.id))?.result;
        const lastExecutedAt = ended ? new Date(ended.updatedAtMs) : null;
        const lastResult = ended?.state === 'failed' ? { error: ended.error } : (result ?? null);
        const isRunning = last?.state === 'running';
        return { id, lastExecutedAt, lastResult, isRunning, enabled: !isPaused };
      },
    );
    return await Promise.all(reports);
  }
}
