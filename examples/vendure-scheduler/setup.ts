// Starts Vendure's server once, which creates the tables that workers need.
import { bootstrap } from '@vendure/core';
import { config } from './config.ts';

const server = await bootstrap(config);
await server.close();
