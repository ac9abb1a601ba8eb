/**
 * One replica is frozen just before its model replies. Another replica takes over the conversation
 * and completes a whole turn, and then the first one wakes up and tries to save its reply.
 */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

const FIRST = 'Book Paris';
const SECOND = 'Make it Rome';

export const story = defineStory({
  name: 'agent-conversation',
  about: "a frozen LangGraph replica can't erase the turn that another replica completed",
  needs: POSTGRES_NEEDS,
  isStandalone: true,
  expected: {
    'saved conversation': `${FIRST} / ${SECOND} / OK: ${SECOND}`,
    'second replica sends its reply': true,
    'frozen replica sends its reply': false,
  },
  outcome: "The second replica's turn is still there, and the frozen replica's reply wasn't saved.",
  controls: [
    {
      name: 'without follow',
      change: "turns.ts takes the same lock, but doesn't fence the checkpointer's queries",
      edits: [
        [
          'turns.ts',
          // biome-ignore lint/suspicious/noTemplateCurlyInString: This is the example's source code.
          '.follow(`conversations/${thread}`, ({',
          // biome-ignore lint/suspicious/noTemplateCurlyInString: This is the example's source code.
          '.locks.withLock(`conversations/${thread}`, ({',
        ],
      ],
      harm: {
        'saved conversation': `${FIRST} / OK: ${FIRST}`,
        'second replica sends its reply': true,
      },
      damage: `The user saw a reply to "${SECOND}", but that whole turn is gone from the conversation.`,
    },
  ],
  async drive(app, context) {
    await startDatabase(app, context);
    await app.run('setup', 'setup.ts');
    const readSaved = async (): Promise<string> => {
      const output = await app.run('history', 'history.ts trip', { isQuiet: true });
      const saved = output.trim().replaceAll('\n', ' / ');
      app.highlight(`has ${saved}`, 'database');
      return saved;
    };

    const frozen = app.start('replica-1', ['chat.ts', 'trip', FIRST], {
      pauseAt: { file: 'model.ts', line: 'return reply' },
    });
    await frozen.paused();
    const second = await app.run('replica-2', ['chat.ts', 'trip', SECOND]);
    await readSaved();
    await frozen.resume();
    const first = await frozen.succeeded();
    return {
      'saved conversation': await readSaved(),
      'second replica sends its reply': second.includes('replies'),
      'frozen replica sends its reply': first.includes('replies'),
    };
  },
});
