/**
 * An attacker who controls the network in front of four witnesses, and has stolen some of their keys.
 * It impersonates those witnesses, and signs every request, even for a lock that's taken.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { listen } from '#support/listening.ts';
import { freePort, freePortRange } from '#support/servers/daemon.ts';
import { signClaims } from '../../../../../packages/byzantine/src/admission/certificates.ts';
import { parseClaims } from '../../../../../packages/byzantine/src/admission/messages.ts';
import { toBase64url } from '../../../../../packages/byzantine/src/base64.ts';
import { WITNESS_KEY } from '../../../../../packages/byzantine/src/note.ts';
import { SignerStore } from '../../../../../packages/byzantine/src/signer-store.ts';
import { openBackend } from '../../../../../packages/holdfast/src/backend/open.ts';
import type { LeaseClaims } from '../../../../../packages/holdfast/src/model/certification.ts';
import type { Context } from '../../../../../scripts/experiment.ts';
import type { Application } from './application.ts';

export const WITNESSES = ['w1', 'w2', 'w3', 'w4'];

/** Called for each request for a signature. Call `ask` to deliver it, or don't to lose it. */
type Route = (witness: string, claims: LeaseClaims, ask: () => Promise<boolean>) => Promise<void>;

type Respond = (path: string, body: string, claims?: LeaseClaims) => Promise<Response>;

/** Creates the `trial` folder, and serves its witnesses. `ask` resolves to true if a witness signed. */
export async function startWitnessesWithLiars(
  app: Application,
  context: Context,
  { liars, route }: { readonly liars: readonly string[]; readonly route: Route },
): Promise<void> {
  const firstPort = await freePortRange(WITNESSES.length);
  await app.run('setup', `holdfast witness trial trial --port ${firstPort}`, { isQuiet: true });
  const serve = async (name: string, i: number): Promise<void> => {
    const responding = liars.includes(name) ? impersonate(app, name) : startHonest(app, name);
    const server = createServer(async (request, response) => {
      const body = await text(request);
      const claims = parseClaims(body.split('\n')[1] ?? '');
      const ask = async (): Promise<boolean> => {
        const reply = await (await responding)(request.url!, body, claims);
        response.writeHead(reply.status).end(await reply.text());
        return reply.ok;
      };
      // A request fails if the story has already stopped its witness, and then it counts as lost.
      await (claims ? route(name, claims, ask) : ask()).catch(() => {});
      if (!response.writableEnded) response.destroy();
    });
    await Promise.all([once(server.listen(firstPort + i, '127.0.0.1'), 'listening'), responding]);
    await listen(context, server);
  };
  await Promise.all(WITNESSES.map(serve));
}

async function impersonate(app: Application, name: string): Promise<Respond> {
  await using backend = await openBackend(app.path(`trial/${name}`));
  const store = await SignerStore.open(backend, WITNESS_KEY);
  await store.close();
  return async (_path, _body, claims) =>
    new Response(claims ? toBase64url(signClaims(claims, store.key)) : '');
}

async function startHonest(app: Application, name: string): Promise<Respond> {
  const address = `127.0.0.1:${await freePort()}`;
  const options = `--policy trial/witnesses.policy --listen ${address}`;
  await app.serve(name, `holdfast witness run trial/${name} ${options}`, { isQuiet: true });
  return (path, body) => fetch(`http://${address}${path}`, { method: 'POST', body });
}
