/**
 * The demo's main process. It starts a database and two workers, serves the pages, and runs the
 * stories.
 */
import { Child } from './child.ts';
import { connect } from './connect.ts';
import { findFreePort, listen } from './listen.ts';
import { listLocks } from './lock-list.ts';
import { createDemoServer } from './server.ts';
import { startServices } from './services.ts';
import { WORKERS } from './settings.ts';
import { Tour } from './tour.ts';

const DEFAULT_PORT = 8420;

interface DemoOptions {
  /** Defaults to 8420, or to any free port if that one is taken. */
  readonly port: number | undefined;
  /** The demo runs until this resolves. */
  readonly stopped: Promise<unknown>;
  /** Builds the demo's page, the console, and the simulator, which can happen while the database starts. */
  buildPages(): Promise<void>;
}

export async function runDemo({ port, stopped, buildPages }: DemoOptions): Promise<void> {
  const services = await startServices();
  const addresses = { databasePort: await findFreePort(), servicesUrl: services.url };
  const database = new Child('database', {
    file: new URL('database.mjs', import.meta.url),
    addresses,
    // Optimizing all of PostgreSQL's WebAssembly would take longer than the demo's few queries ever
    // will.
    execArgv: ['--liftoff-only'],
  });
  const file = new URL('worker.mjs', import.meta.url);
  const workers = [
    new Child(WORKERS[0], { file, addresses }),
    new Child(WORKERS[1], { file, addresses }),
  ] as const;
  const children = [database, ...workers];

  async function start(): Promise<void> {
    console.error('Starting an in-memory PostgreSQL database (PGlite)…');
    await Promise.all([database.start(), buildPages()]);
    const clients = await connect('console', addresses);
    const tour = new Tour({ ...clients, database, workers, services });
    for (const child of children) {
      child.on('step', (report) => tour.addStep(report));
      child.on('dead', () => {
        const text = `The ${child.name} process died (${child.state.exit}).`;
        console.error(text);
        tour.interrupt(text);
      });
    }
    console.error('Starting two workers…');
    await Promise.all(workers.map((worker) => worker.start()));

    const server = createDemoServer({
      // The demo's server only accepts requests from this machine.
      console: clients.holdfast.console({
        path: '/console/',
        authorize: () => true,
        allowActions: true,
        label: 'demo',
      }),
      readState: async () => ({
        locks: await listLocks(clients.holdfast.locks),
        stories: tour.stories,
        database: database.state,
        workers: workers.map(({ state }) => state),
      }),
      press: (button) => tour.press(button),
      restartDeadWorkers() {
        // If a worker dies again while it's starting, the page shows that too.
        for (const worker of workers)
          if (worker.state.status === 'dead') worker.start().catch(() => {});
      },
    });
    const bound = await listen(server, port ?? DEFAULT_PORT).catch((error) => {
      if (port === undefined) return listen(server, 0);
      throw new Error(`Can't listen on port ${port} (${error.code}). Pick another with --port.`);
    });
    console.error(`\nThe demo is running at http://127.0.0.1:${bound}/`);
    console.error("Press Ctrl-C to stop it. It doesn't keep any data.\n");
  }

  try {
    await Promise.race([start(), stopped]);
    await stopped;
  } finally {
    await Promise.all(children.map((child) => child.kill()));
  }
}
