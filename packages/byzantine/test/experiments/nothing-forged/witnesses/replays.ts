/**
 * Holders take turns writing under one lock while the adversary replays and recombines recorded
 * messages. It sends a tampered write before delivering the original, so the forgery has an unused
 * sequence number and a valid certificate.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import type { Random } from '../../../../../holdfast/src/base/random.ts';
import type { Grant } from '../../../../../holdfast/src/client/grant.ts';
import { guardedService } from '../../../../../holdfast/src/guard/http/index.ts';
import { FENCED_HEADER } from '../../../../../holdfast/src/guard/http/tokens.ts';
import { writeClaims } from '../../../../src/admission/messages.ts';
import { LIES } from './adversary.ts';
import { describeRequest, type HttpRequest, imitateGrant, type Scene } from './scene.ts';

const WRITES_PER_ROUND = 3;
const FORGERIES_PER_WRITE = 12;
const MESSAGES_PER_BURST = 30;

/** The checks that the random messages must trigger, each with the response that identifies it. */
const CHECKS = {
  'witness: a harmless repetition': /^witness 200/,
  "witness: the holder's signature": /^witness 403 The request wasn't signed with the holder's key/,
  "witness: the grant's signature": /^witness 403 The request wasn't signed with the grant's key/,
  'witness: released': /^witness 409 This grant was released/,
  'witness: held by another': /^witness 409 \w+ has the lock/,
  'witness: token too low': /^witness (409 .* not above|400 .* too old)/,
  'HTTP guard: signature': /^guard 403 .*signature isn't valid for/,
  'HTTP guard: digest': /^guard 403 .*body doesn't match its signature/,
  'HTTP guard: used number': /^guard 403 .*was already received/,
  'HTTP guard: stale token': /^guard 409 .*urn:holdfast:stale-token/,
  'file guard: rejected': /^files 0/,
};

export interface ReplayReport {
  readonly sent: number;
  readonly reached: Readonly<Record<string, number>>;
  readonly writes: number;
  readonly forged: number;
  readonly repeated: number;
}

export class Replays {
  readonly #scene: Scene;
  readonly #random: Random;
  readonly #lock: string;
  readonly #requests: HttpRequest[] = [];
  readonly #certificates: string[] = [];
  readonly #responses: string[] = [];

  constructor(scene: Scene, random: Random, lock: string) {
    this.#scene = scene;
    this.#random = random;
    this.#lock = lock;
  }

  async run(rounds: number): Promise<ReplayReport> {
    const { adversary, guards, lock } = this.#scene;
    const before = guards.effects.length;
    for (let round = 0; round < rounds; round++) {
      adversary.lies.set(this.#lock, LIES[round % LIES.length]!);
      const grant = await lock(round % 2 ? 'alice' : 'bob', this.#lock).acquire();
      for (let i = 0; i < WRITES_PER_ROUND; i++) await this.#write(grant);
      await this.#attackFiles(grant);
      await this.#attackWitnesses();
      await Promise.all([grant.release(), this.#attackWitnesses()]);
    }
    const effects = guards.effects.slice(before);
    const intended = this.#requests.map(describeRequest);
    assert(
      intended.every((one) => effects.includes(one)),
      "forgeries don't block any of a holder's writes",
    );
    const count = (pattern: RegExp) => this.#responses.filter((one) => pattern.test(one)).length;
    return {
      sent: this.#responses.length,
      reached: Object.fromEntries(
        Object.entries(CHECKS).map(([name, pattern]) => [name, count(pattern)]),
      ),
      writes: intended.length,
      forged: effects.filter((one) => !intended.includes(one)).length + count(/^files 1/),
      repeated: effects.length - new Set(effects).size,
    };
  }

  async #write(grant: Grant): Promise<void> {
    const { guards, group } = this.#scene;
    await using service = await guardedService(guards.origins[0], {
      witnesses: group.open(),
      fetch: async (request) => {
        await this.#intercept(request);
        // Guards don't sign their responses, so we can fake this one. The test only counts actual
        // writes.
        return new Response('', { headers: { [FENCED_HEADER]: `${grant.token}` } });
      },
    });
    const serial = this.#requests.length;
    const init = { method: 'PUT', body: `pay ${serial}`, headers: { 'x-account': `${serial}` } };
    await service.withFence(grant, (send) => send(`/${this.#lock}/${serial}`, init));
  }

  async #intercept(request: Request): Promise<void> {
    const { origin, pathname: path } = new URL(request.url);
    const original = {
      origin,
      path,
      method: request.method,
      headers: Object.fromEntries(request.headers),
      body: await request.text(),
    };
    this.#requests.push(original);
    for (let i = 0; i < FORGERIES_PER_WRITE; i++) {
      const changed = this.#change(original);
      const forged = this.#random.chance(0.3) ? this.#change(changed) : changed;
      if (JSON.stringify(forged) !== JSON.stringify(original)) await this.#deliver(forged);
    }
    const copies = [original, original, original, this.#random.pick(this.#requests)];
    await Promise.all(copies.map((one) => this.#deliver(one)));
  }

  #change(request: HttpRequest): HttpRequest {
    const random = this.#random;
    const { headers } = request;
    const other = random.pick(this.#requests);
    const name = random.pick(Object.keys(headers));
    const digest = `sha-256=:${createHash('sha256').update('pay the liar').digest('base64')}:`;
    const renumbered = `${headers['signature-input']}`.replace(/nonce="\d+/, '$&1');
    const changes: Partial<HttpRequest>[] = [
      { origin: this.#scene.guards.origins[1] },
      { method: random.pick(['POST', 'PATCH', 'DELETE']) },
      { path: random.pick([other.path, `${request.path}?all`, '/stolen']) },
      { body: random.pick([other.body, '']) },
      { body: 'pay the liar', headers: { ...headers, 'content-digest': digest } },
      { headers: { ...headers, [name]: other.headers[name] ?? '' } },
      { headers: { ...headers, [random.pick(['content-type', 'x-account'])]: 'liar' } },
      { headers: { ...headers, 'signature-input': renumbered } },
      { headers: Object.fromEntries(Object.entries(headers).filter(([one]) => one !== name)) },
      { ...other, headers: { ...other.headers, [name]: headers[name]! } },
    ];
    return { ...request, ...random.pick(changes) };
  }

  async #deliver({ origin, path, method, headers, body }: HttpRequest): Promise<void> {
    const response = await fetch(origin + path, { method, headers, body: Buffer.from(body) });
    this.#responses.push(`guard ${response.status} ${await response.text()}`);
  }

  /**
   * Responds to the file guard's challenge by replaying the holder's signature from an earlier one.
   */
  async #attackFiles({ certification }: Grant): Promise<void> {
    const { guards, group } = this.#scene;
    const { certificate } = certification!;
    const claims = await group.open().verify(certificate);
    this.#certificates.push(certificate);
    let recorded: Uint8Array;
    const record = (message: Uint8Array) => (recorded = certification!.sign(message));
    assert.equal(
      await guards.writeFile(imitateGrant({ claims, sign: record }, certificate)),
      1,
      'the holder writes',
    );
    for (const one of [certificate, this.#random.pick(this.#certificates)]) {
      this.#responses.push(
        `files ${await guards.writeFile(imitateGrant({ claims, sign: () => recorded }, one))}`,
      );
    }
  }

  async #attackWitnesses(): Promise<void> {
    const random = this.#random;
    const { adversary } = this.#scene;
    for (let i = 0; i < MESSAGES_PER_BURST; i++) {
      const all = [...adversary.messages.values()];
      const { path, body, claims } = random.pick(all.slice(-random.pick([2, 6, all.length])));
      const other = random.pick(all);
      const field = random.pick(['lock', 'token', 'key', 'holder', 'expiresAtMs'] as const);
      const lines = body.split('\n');
      const at = random.integer(-4, 0);
      const message = random.pick([
        { path, body },
        { path, body },
        { path: adversary.path, body: path === '/release' ? lines.slice(1, -1).join('\n') : body },
        { path, body: lines.with(at, other.body.split('\n').at(at)!).join('\n') },
        {
          path,
          body: body.replace(
            writeClaims(claims),
            writeClaims({ ...claims, [field]: other.claims[field] }),
          ),
        },
        {
          path: '/release',
          body: `holdfast-release/v1\n${body}\n${other.body.split('\n').at(-1)}`,
        },
      ]);
      const { status, text } = await adversary.send(random.pick(adversary.honest), message);
      this.#responses.push(`witness ${status} ${text}`);
    }
  }
}
