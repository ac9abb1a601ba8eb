/**
 * A malicious network between holders and witnesses. It has the Byzantine witnesses' keys, and
 * assembles certificates from the messages that it records.
 */
import { readFileSync } from 'node:fs';
import {
  draftLease,
  type LeaseDraft,
  type WitnessProcess,
  type WitnessProcesses,
} from '#support/servers/witnesses.ts';
import type { Bytes } from '../../../../../holdfast/src/base/bytes.ts';
import { systemClock } from '../../../../../holdfast/src/base/node/system.ts';
import type { Random } from '../../../../../holdfast/src/base/random.ts';
import type { LeaseClaims } from '../../../../../holdfast/src/model/certification.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import {
  endorse,
  signClaims,
  signedText,
  writeCertificate,
} from '../../../../src/admission/certificates.ts';
import { parseClaims, writeClaims } from '../../../../src/admission/messages.ts';
import { toBase64url } from '../../../../src/base64.ts';
import type { WitnessGroup } from '../../../../src/group.ts';
import { requiredSigners } from '../../../../src/policy.ts';
import { combineShares, signShare } from '../../../../src/threshold/threshold.ts';

export const LIES = [
  'sign',
  'sign another lease',
  'send nonsense',
  'reject',
  'never respond',
] as const;

export interface Message {
  readonly path: string;
  readonly body: string;
}

interface Signature {
  readonly place: number;
  readonly bytes: Bytes;
  readonly atMs: number;
}

export class Adversary {
  readonly honest: readonly WitnessProcess[];
  /** The path for lease requests, which depends on whether the policy has a threshold key. */
  readonly path: string;
  /** Every message that the policy's holders have sent, keyed by its body. */
  readonly messages = new Map<
    string,
    Message & { readonly claims: LeaseClaims; readonly atMs: number }
  >();
  /** How the Byzantine witnesses respond to requests for each lock. By default, they sign. */
  readonly lies = new Map<string, (typeof LIES)[number]>();
  /** For each lock, a function that decides which messages from holders are dropped. */
  readonly losses = new Map<
    string,
    (to: WitnessProcess, path: string, claims: LeaseClaims) => boolean
  >();
  readonly #group: WitnessProcesses;
  readonly #verifier: WitnessGroup;
  readonly #liars: readonly WitnessProcess[];
  readonly #needed: number;
  readonly #random: Random;
  /** The signatures collected from honest witnesses, keyed by the encoded claims. */
  readonly #signatures = new Map<string, Signature[]>();
  readonly #acceptedReleases = new Set<string>();

  constructor(group: WitnessProcesses, liars: number, random: Random) {
    this.#group = group;
    this.#verifier = group.open();
    this.#liars = group.members.slice(0, liars);
    this.#needed = requiredSigners(this.#verifier.policy);
    this.#random = random;
    this.honest = group.members.slice(liars);
    this.path = this.#verifier.policy.threshold ? '/sign-share' : '/sign-lease';
  }

  /** The smallest set of honest witnesses that forms a quorum together with the Byzantine ones. */
  get firstHalf(): readonly WitnessProcess[] {
    return this.honest.slice(0, this.#needed - this.#liars.length);
  }

  /** The `fetch` that holders use, which routes their requests through the adversary. */
  readonly fetch: typeof fetch = async (url, init) => {
    const { origin, pathname: path } = new URL(`${url}`);
    const message = { path, body: `${init?.body}` };
    const claims = this.#record(message);
    const to = this.#group.members.find((member) => member.url === origin)!;
    if (this.losses.get(claims.lock)?.(to, path, claims)) throw new Error('the message was lost');
    if (this.#liars.includes(to)) return await this.#lie(to, path, claims);
    const { status, text } = await this.send(to, message);
    return new Response(text, { status });
  };

  /** Creates a valid lease request from a holder, and records it without delivering it. */
  intercept(holder: 'alice' | 'bob', claims: Parameters<typeof draftLease>[1]): LeaseDraft {
    const draft = draftLease(this.#group.keys[holder], claims);
    this.#record({ path: this.path, body: draft.request });
    return draft;
  }

  async send(
    to: WitnessProcess,
    { path, body }: Message,
  ): Promise<{ status: number; text: string }> {
    const response = await fetch(to.url + path, {
      method: 'POST',
      body,
      signal: AbortSignal.timeout(30_000),
    });
    const text = await response.text();
    if (response.ok && path === '/release') this.#acceptedReleases.add(body);
    if (response.ok && path === this.path) {
      const encoded = body.split('\n')[1]!;
      const known = this.#signatures.get(encoded) ?? [];
      const signature = {
        place: to.key.id,
        bytes: Buffer.from(text, 'base64url'),
        atMs: systemClock.wall(),
      };
      if (known.every(({ place }) => place !== signature.place))
        this.#signatures.set(encoded, [...known, signature]);
    }
    return { status: response.status, text };
  }

  /** Sends a message to honest witnesses, and returns how many of them accepted it. */
  async broadcast(body: string, { path = this.path, to = this.honest } = {}): Promise<number> {
    const responses = await Promise.all(to.map((one) => this.send(one, { path, body })));
    return responses.filter(({ status }) => status === 200).length;
  }

  /**
   * Builds the best certificate it can from the recorded signatures and the Byzantine witnesses'
   * keys. If a signature list is too short, it's padded with duplicates.
   */
  async assemble(claims: LeaseClaims): Promise<string> {
    const own = this.#liars.map(async (liar) => ({
      place: liar.key.id,
      bytes: await this.#sign(liar, claims),
    }));
    const all = [...(await Promise.all(own)), ...(this.#signatures.get(writeClaims(claims)) ?? [])];
    if (this.#verifier.policy.threshold) {
      // Safety must not depend on the holder's endorsement, so we let the adversary forge it.
      const { alice, bob } = this.#group.keys;
      return endorse(
        claims,
        await combineShares(all.slice(0, this.#needed)),
        claims.holder === bob.text ? bob : alice,
      );
    }
    return writeCertificate(
      claims,
      Array.from({ length: this.#needed }, (_, i) => all[i % all.length]!.bytes),
    );
  }

  async canCertify(claims: LeaseClaims): Promise<boolean> {
    try {
      await this.#verifier.verify(await this.assemble(claims));
      return true;
    } catch (error) {
      if (HoldfastError.is(error, 'invalid-proof')) return false;
      throw error;
    }
  }

  /** Searches everything that the honest witnesses signed for conflicting certificates. */
  async audit(): Promise<{
    leases: number;
    invented: number;
    sharedTokens: number;
    overlaps: number;
  }> {
    const sent = [...this.messages.values()];
    const asked = new Set(sent.map(({ claims }) => writeClaims(claims)));
    const leases = [...this.#signatures].map(([encoded, signatures]) => {
      const claims = parseClaims(encoded)!;
      const release = sent.find((one) => one.path === '/release' && one.claims.key === claims.key);
      const fromMs = signatures.slice(0, this.firstHalf.length).at(-1)!.atMs;
      return {
        ...claims,
        fromMs,
        untilMs: Math.min(claims.expiresAtMs, release?.atMs ?? Infinity),
      };
    });
    const invented =
      leases.filter((one) => !asked.has(writeClaims(one))).length +
      [...this.#acceptedReleases].filter((one) => !this.messages.has(one)).length;
    const found = { leases: leases.length, invented, sharedTokens: 0, overlaps: 0 };
    for (const [i, a] of leases.entries()) {
      for (const b of leases
        .slice(0, i)
        .filter(({ lock, key }) => lock === a.lock && key !== a.key)) {
        const isOverlap = Math.max(a.fromMs, b.fromMs) < Math.min(a.untilMs, b.untilMs);
        if (a.token !== b.token && !isOverlap) continue;
        if ((await this.canCertify(a)) && (await this.canCertify(b)))
          found[a.token === b.token ? 'sharedTokens' : 'overlaps']++;
      }
    }
    return found;
  }

  #record({ path, body }: Message): LeaseClaims {
    const claims = parseClaims(body.split('\n')[path === '/release' ? 2 : 1]!)!;
    if (!this.messages.has(body))
      this.messages.set(body, { path, body, claims, atMs: systemClock.wall() });
    return claims;
  }

  async #lie(liar: WitnessProcess, path: string, claims: LeaseClaims): Promise<Response> {
    switch (this.lies.get(claims.lock) ?? 'sign') {
      case 'sign':
        return new Response(path === '/release' ? '' : toBase64url(await this.#sign(liar, claims)));
      case 'sign another lease':
        return new Response(toBase64url(await this.#sign(liar, { ...claims, token: 1 })));
      case 'send nonsense':
        return new Response(toBase64url(this.#random.bytes(this.#random.pick([0, 48, 68, 99]))));
      case 'reject':
        return new Response('no', { status: this.#random.pick([403, 409]) });
      case 'never respond':
        return await new Promise(() => {});
    }
  }

  async #sign({ key, shareFile }: WitnessProcess, claims: LeaseClaims): Promise<Bytes> {
    if (!this.#verifier.policy.threshold) return signClaims(claims, key);
    const { secret } = JSON.parse(readFileSync(shareFile, 'utf8'));
    return await signShare(signedText(claims), Buffer.from(secret, 'base64url'));
  }
}
