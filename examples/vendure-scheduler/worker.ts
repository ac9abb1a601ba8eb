// Runs a Vendure worker. You can start as many as you like.
import { bootstrapWorker } from '@vendure/core';
import { config } from './config.ts';

await bootstrapWorker(config);
console.log('is ready');
