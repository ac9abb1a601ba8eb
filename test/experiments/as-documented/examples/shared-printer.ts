/**
 * Two departments share a printer, and keep its lock on three etcd members. In the middle of a job
 * from Physics, the network cuts that department and one member off from everything else. The next
 * page is already in flight, and only arrives in the middle of a job from Biology.
 */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { eventually } from '#support/waiting.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { type Application, countStale } from './support/application.ts';
import { PATIENCE_MS } from './support/program.ts';
import { startSplittableCluster } from './support/quorum.ts';
import { defineStory, withoutGuard } from './support/story.ts';

const STOPS = /has lost the lock/;

export const story = defineStory({
  name: 'shared-printer',
  about: "a department that's cut off by a partition can't print in the middle of another's job",
  needs: { etcd: 'etcd-server' },
  expected: {
    'pages in the tray': 'P1 B1 B2',
    'physics stops before biology prints': true,
    'late jobs rejected': 1,
  },
  outcome: "Physics stopped, its late page was rejected, and Biology's pages came out together.",
  controls: [
    withoutGuard('guard.ts', 'stream', {
      harm: { 'pages in the tray': 'P1 B1 P2 B2' },
      damage: "Physics stopped in time, but its late page came out in the middle of Biology's job.",
    }),
  ],
  async drive(app, context) {
    for (const name of ['PRINTER_PORT', 'PORT']) await app.assignPort(name);
    const tray = await startPrinter(app, context);
    const printed = (page: string) => eventually(() => tray.includes(page), page, PATIENCE_MS);
    await app.serve('guard', 'guard.ts', { isQuiet: true });
    const cluster = await startSplittableCluster(app, context);
    const link = await startLink(Number(app.env.PORT), context);
    app.say('has three members: Physics uses the leader, and Biology uses the other two', 'etcd');

    const physics = app.start('physics', 'print.ts', {
      env: { HOLDFAST_URL: cluster.minority, PORT: `${link.port}` },
      highlight: STOPS,
    });
    physics.child.stdin.write('P1\n');
    await printed('P1');
    const biology = app.start('biology', 'print.ts', { env: { HOLDFAST_URL: cluster.majority } });
    biology.child.stdin.write('B1\n');
    await biology.printed(/waits for the printer/);

    link.cut();
    physics.child.stdin.write('P2\n');
    await cluster.split();
    app.highlight('SPLITS: Physics and its member are cut off, with page P2 in transit', 'network');
    await printed('B1');
    const hasStopped = STOPS.test(physics.output);
    // If Physics were still sending, this page would end up in the control's tray.
    physics.child.stdin.end('P3\n');

    app.highlight('HEALS, and delivers page P2', 'network');
    await cluster.heal();
    link.heal();
    const late = await physics.ended();
    biology.child.stdin.end('B2\n');
    await Promise.all([biology.succeeded(), printed('B2')]);
    app.highlight(`has ${tray.join(' ')} in its tray`, 'printer');
    return {
      'pages in the tray': tray.join(' '),
      'physics stops before biology prints': hasStopped,
      'late jobs rejected': countStale(late),
    };
  },
});

/** Starts a printer that prints each line it receives as a page, and returns its tray. */
async function startPrinter(app: Application, { cleanup }: Context): Promise<readonly string[]> {
  const tray: string[] = [];
  const printer = createServer((socket) => {
    createInterface({ input: socket })
      // The guard's connection is reset when the story kills the guard.
      .on('error', () => {})
      .on('line', (page) => {
        tray.push(page);
        app.say(`prints page ${page}`, 'printer');
      });
  });
  await once(printer.listen(Number(app.env.PRINTER_PORT), '127.0.0.1'), 'listening');
  cleanup(() => printer.close());
  return tray;
}

/**
 * Relays connections to the guard, and holds their data back while it's cut. Unlike
 * `startCuttableProxy`, it keeps half-closed connections open, which the guard's protocol relies on.
 */
async function startLink(
  guardPort: number,
  { cleanup }: Context,
): Promise<{ port: number; cut(): void; heal(): void }> {
  const routes: (readonly [from: Socket, to: Socket])[] = [];
  const server = createServer({ allowHalfOpen: true }, (client) => {
    const guard = createConnection({ port: guardPort, host: '127.0.0.1', allowHalfOpen: true });
    routes.push([client, guard], [guard, client]);
    client.pipe(guard).pipe(client);
    // Either connection is reset if the story kills the program on its other end.
    for (const socket of [client, guard]) socket.on('error', () => {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  cleanup(() => server.close());
  return {
    port: (server.address() as AddressInfo).port,
    cut() {
      for (const [from, to] of routes) from.unpipe(to);
    },
    heal() {
      for (const [from, to] of routes) from.pipe(to);
    },
  };
}
