// A scheduler strategy for Vendure. Each task runs on one worker, and the database refuses a worker that was replaced.
import type { Injector, ScheduledTask, SchedulerStrategy } from '@vendure/core';
import { ConfigService, ProcessContext, TransactionalConnection } from '@vendure/core';
import { CronTime } from 'cron-time-generator';
import type { Tick } from 'holdfast';
import { type CanFollow, followQueries } from 'holdfast/follow';
import { type DatabaseGuard, guardPostgres } from 'holdfast/guard/postgres';

export class HoldfastScheduler implements SchedulerStrategy {
  injector!: Injector;
  db!: DatabaseGuard<unknown> & CanFollow;

  async init(injector: Injector) {
    const { rawConnection } = injector.get(TransactionalConnection);
    this.injector = injector;
    this.db = await guardPostgres(rawConnection, { follow: followQueries() });
  }

  destroy = () => this.db.close({ drain: '10s' });

  registerTask(task: ScheduledTask) {
    const all = this.injector.get(ConfigService).schedulerOptions;
    if (all.runTasksInWorkerOnly && !this.injector.get(ProcessContext).isWorker) return;
    const { schedule, timeout = '60s', timezone = all.timezone } = task.options;
    const cron = typeof schedule === 'function' ? schedule(CronTime) : schedule;
    const run = (tick: Tick) => this.db.follow(tick, () => task.execute(this.injector));
    // Vendure's tasks do not expect that an interrupted run is repeated.
    const options = { timeLimit: timeout, timeZone: timezone, atMostOnce: true };
    this.db.client.schedule(task.id, cron, run, options);
  }

  // Holdfast keeps the time, so Vendure's own timer has nothing to do.
  executeTask = () => () => {};

  async triggerTask({ id }: ScheduledTask) {
    await this.db.client.schedules.trigger(id);
  }

  async updateTask({ id, enabled }: { id: string; enabled?: boolean }) {
    await this.db.client.schedules[enabled === false ? 'pause' : 'resume'](id);
    return (await this.getTask(id))!;
  }

  getTask = async (id: string) => (await this.getTasks()).find((task) => task.id === id);

  async getTasks() {
    const { schedules } = this.db.client;
    const reports = (await schedules.list()).map(async ({ name: id, state }) => {
      const last = (await schedules.history(id)).find((tick) => tick.endedMs);
      const lastExecutedAt = last ? new Date(last.endedMs!) : null;
      const lastResult = last?.why ? { error: last.why } : JSON.parse(last?.result ?? 'null');
      const isRunning = state === 'running';
      return { id, lastExecutedAt, lastResult, isRunning, enabled: state !== 'paused' };
    });
    return await Promise.all(reports);
  }
}
