/**
 * A replica is frozen in the middle of a scheduled run, and resumes after its successor has
 * finished that run.
 */
import { eventually } from '#support/waiting.ts';
import { PATIENCE_MS } from './support/program.ts';
import { POSTGRES_NEEDS, startDatabase } from './support/services.ts';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'exactly-once-cron',
  about: 'a scheduled run commits once, even though a replica freezes halfway through it',
  needs: POSTGRES_NEEDS,
  expected: { 'replicas that committed the run': 'blue' },
  outcome: "Both replicas started the run, but only the blue replica's payout was committed.",
  controls: [
    {
      name: 'without the guard',
      change:
        "replica.ts inserts its row through the pool, instead of the run's fenced transaction",
      edits: [['replica.ts', "await tx.query('insert", "await pool.query('insert"]],
      harm: { 'replicas that committed the run': 'blue, red' },
      damage: 'The run paid out twice. The payouts table has a row from each replica.',
    },
  ],
  async drive(app, context) {
    const database = await startDatabase(app, context);
    const red = app.start('red', 'replica.ts red', { pauseAt: { line: 'insert into' } });
    await red.paused();
    const [, scheduledAt] = await red.printed(/starts the run for (\S+)/);
    const query = `select string_agg(replica, ', ' order by replica) from payouts where scheduled_at = '${scheduledAt}'`;
    const listCommits = async () => (await database.psql(query)).stdout;

    app.start('blue', 'replica.ts blue');
    await eventually(async () => (await listCommits()) === 'blue', 'the takeover', PATIENCE_MS);
    app.highlight(`has a payout for ${scheduledAt} from blue`, 'database');
    await red.resume();
    // A graceful shutdown waits for the callback, so after this, the red replica has had its chance
    // to commit.
    await red.stop();
    const commits = await listCommits();
    const change = commits.includes('red') ? 'now has a second payout' : 'has no payout';
    app.highlight(`${change} for ${scheduledAt} from red`, 'database');
    return { 'replicas that committed the run': commits };
  },
});
