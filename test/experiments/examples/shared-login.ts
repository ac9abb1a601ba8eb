/** A process is paused before it stores its new refresh token, which is void when it resumes. */
import { countStale } from './support/application.ts';
import { defineStory, withoutGuard } from './support/story.ts';

export const story = defineStory({
  name: 'shared-login',
  about: 'processes that share one OAuth login: they stay logged in, or have to log in again',
  expected: {
    'the login has ended': false,
    'the next refresh works': true,
    'late writes refused': 1,
  },
  controls: [withoutGuard('refresh.ts', 'file', { 'the login has ended': true })],
  async drive(app) {
    app.env.PROVIDER_URL = await app.assignPort('PORT');
    await app.serve('provider', 'provider.ts');
    const [late] = await app.overtake(
      { line: 'files.write' },
      ['web', 'refresh.ts'],
      ['worker', 'refresh.ts'],
    );
    const next = await app.start('mailer', 'refresh.ts').ended();
    return {
      'the login has ended': next.includes('ended the login'),
      'the next refresh works': next.includes('has refreshed'),
      'late writes refused': countStale(late),
    };
  },
});
