// Configures a small shop. `schedulerStrategy` is the only setting that's specific to Holdfast.
import {
  DefaultJobQueuePlugin,
  DefaultLogger,
  defaultConfig,
  LogLevel,
  type VendureConfig,
} from '@vendure/core';
import { HoldfastScheduler } from './strategy.ts';
import { tasks } from './tasks.ts';

export const config: Partial<VendureConfig> = {
  apiOptions: { hostname: '127.0.0.1', port: 0 },
  dbConnectionOptions: { type: 'postgres', url: process.env.DATABASE_URL, synchronize: true },
  logger: new DefaultLogger({ level: LogLevel.Error }),
  plugins: [DefaultJobQueuePlugin],
  schedulerOptions: {
    schedulerStrategy: new HoldfastScheduler(),
    tasks: [...defaultConfig.schedulerOptions.tasks, ...tasks],
  },
};
