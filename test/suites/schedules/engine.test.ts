import { describe } from 'vitest';
import { testCommonBehaviour } from './common.ts';
import { NAME } from './scene.ts';

describe('hf.schedule', () => {
  testCommonBehaviour(async (hf) => ({
    define: (cron, work, options) => hf.schedule(NAME, cron, work, options),
    controls: hf.schedules,
    async readStatus() {
      const [status] = await hf.schedules.list();
      return (
        status && { cron: status.cron, isRunning: status.state === 'running', isDecided: true }
      );
    },
    readHistory: () => hf.schedules.history(NAME),
    close: () => hf.close(),
  }));
});
