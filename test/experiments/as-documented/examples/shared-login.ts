/** A process is paused while it has the only valid refresh token. */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'shared-login',
  about:
    'processes that share an OAuth login stay logged in when one pauses during a token refresh',
  needs: POSTGRES_NEEDS,
  expected: { 'logged out': false, 'the next refresh works': true, 'calls in doubt': 1 },
  outcome: "The worker didn't reuse the old refresh token, so the login still works.",
  controls: [
    withoutGuard('refresh.ts', 'postgres', {
      harm: { 'logged out': true },
      damage: 'The worker reused the old refresh token, so the provider revoked the login.',
    }),
  ],
  async drive(app, context) {
    await startDatabase(app, context);
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    // Try a refresh before the provider is up. Its failure must not block later refreshes.
    await app.start('early', 'refresh.ts').ended();
    await app.serve('provider', 'provider.ts');
    const web = app.start('web', 'refresh.ts', { pauseAt: { line: 'if (!answer.ok)' } });
    await web.paused();
    const meanwhile = await app.start('worker', 'refresh.ts').ended();
    await web.resume();
    await web.ended();
    const next = await app.start('mailer', 'refresh.ts').ended();
    return {
      'logged out': next.includes('revoked the login'),
      'the next refresh works': next.includes('has refreshed'),
      'calls in doubt': Number(/in doubt|nobody knows/.test(meanwhile)),
    };
  },
});
