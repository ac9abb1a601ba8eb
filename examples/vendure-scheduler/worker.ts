// A worker of the shop. Start several.
import { bootstrapWorker } from '@vendure/core';
import { config } from './config.ts';

await bootstrapWorker(config);
console.log('is ready');
