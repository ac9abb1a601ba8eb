/** A process is paused while it has the only valid refresh token. */
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'shared-login',
  about:
    'processes that share an OAuth login stay logged in when one pauses during a token refresh',
  needs: POSTGRES_NEEDS,
  expected: {
    'the provider accepts the saved token': true,
    'the worker gives up without a retry': true,
  },
  outcome: "The worker didn't reuse the old refresh token, so the login still works.",
  controls: [
    {
      name: 'without the in-doubt check',
      change: "refresh.ts lets Holdfast repeat a refresh whose outcome isn't known",
      edits: [['refresh.ts', "timeout: '3s',", "timeout: '3s', idempotentFor: '1h',"]],
      harm: { 'the provider accepts the saved token': false },
      damage: 'The worker reused the old refresh token, so the provider revoked the login.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    // Try a refresh before the provider is up. Its failure must not block later refreshes.
    app.say("isn't up yet", 'provider');
    await app.start('early', 'refresh.ts').ended();
    const provider = await app.serve('provider', 'provider.ts', { highlight: /REVOKES/ });
    const web = app.start('web', 'refresh.ts', { pauseAt: { line: 'if (!answer.ok)' } });
    await web.paused();
    const meanwhile = await app.start('worker', 'refresh.ts').ended();
    await web.resume();
    await web.ended();
    await app.start('mailer', 'refresh.ts').ended();
    const { stdout: body } = await database.psql('select token from login');
    const { ok } = await fetch(app.env.PROVIDER_URL, { method: 'POST', body });
    await provider.stop();
    app.highlight(
      `${ok ? 'accepts' : 'rejects'} the token that's saved in the database`,
      'provider',
    );
    return {
      'the provider accepts the saved token': ok,
      'the worker gives up without a retry': /in doubt, because no response arrived/.test(
        meanwhile,
      ),
    };
  },
});
