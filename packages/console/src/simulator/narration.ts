/** Tells a run in sentences, each of which says what has just happened. All of them follow from the events of the run. */
import type { Fault } from '../../../simulator/src/world/setup.ts';
import type { MemberPeriod, Picture, Write } from './picture.ts';
import type { Scene } from './scenes.ts';
import { capitalize, formatMember, formatMs, formatToken } from './words.ts';

/** How long each kind of sentence stays. Of several sentences at the same time, the later kind in this list is told. */
const READ_MS = {
  routine: 1_400,
  change: 1_800,
  healthy: 2_400,
  fault: 2_200,
  late: 2_200,
  rejected: 4_000,
  harm: 4_000,
};

type Tone = keyof typeof READ_MS;

export interface Sentence {
  readonly atMs: number;
  readonly tone: Tone;
  readonly text: string;
  readonly readMs: number;
  /** The late write that the sentence is about. */
  readonly write?: Write;
}

type Draft = Omit<Sentence, 'readMs'>;

interface Run extends Picture {
  readonly scene: Scene;
  readonly holds: readonly MemberPeriod[];
  name(member: number): string;
}

/** Returns the sentences in the order of time. The first one is at 0, and no two have the same time. */
export function narrate(picture: Picture, scene: Scene): Sentence[] {
  const holds = picture.periods.filter(({ state }) => state === 'holds');
  const name = (member: number): string => `${scene.member} ${formatMember(member)}`;
  const run = { ...picture, scene, holds, name };
  const tones = Object.keys(READ_MS);
  const start = `All ${picture.members.toLocaleString('en')} ${scene.member}s start healthy`;
  const drafts: Draft[] = [
    { atMs: 0, tone: 'healthy', text: start },
    ...[
      tellRequests,
      tellCoordinators,
      tellElections,
      tellHolders,
      tellFaults,
      tellLoss,
      tellWrites,
    ].flatMap((tell) => tell(run)),
  ];
  return drafts
    .sort((a, b) => a.atMs - b.atMs || tones.indexOf(b.tone) - tones.indexOf(a.tone))
    .filter(({ atMs }, i) => atMs !== drafts[i - 1]?.atMs)
    .map((draft) => ({
      ...draft,
      text: `${capitalize(draft.text)}.`,
      readMs: READ_MS[draft.tone],
    }));
}

/** Only the request that ends an idle time is told, and the release that begins one. All others would hide the rest. */
function tellRequests({ periods, name, scene: { lock } }: Run): Draft[] {
  const drafts: Draft[] = [];
  let latest: MemberPeriod | undefined;
  const tellRelease = (): void => {
    if (latest?.why !== 'released' || latest.toMs === latest.fromMs) return;
    drafts.push({
      atMs: latest.toMs,
      tone: 'routine',
      text: `${name(latest.member)} releases ${lock}`,
    });
  };
  for (const period of periods.filter(({ state }) => state === 'waits' || state === 'holds')) {
    const { state, member, fromMs: atMs, toMs } = period;
    if (state === 'waits' && atMs > (latest?.toMs ?? 0)) {
      tellRelease();
      drafts.push({ atMs, tone: 'routine', text: `${name(member)} asks for ${lock}` });
    }
    if (toMs >= (latest?.toMs ?? 0)) latest = period;
  }
  tellRelease();
  return drafts;
}

function tellCoordinators({ statuses, name }: Run): Draft[] {
  return statuses.flatMap((own, member) =>
    own
      .filter(({ role }, i) => role === 'coordinator' && role !== own[i - 1]?.role)
      .map(({ atMs }) => ({
        atMs,
        tone: 'change',
        text: `${name(member)} becomes the coordinator`,
      })),
  );
}

/** The first candidate of each term. */
function tellElections({ statuses, name }: Run): Draft[] {
  const candidacies = statuses
    .flatMap((own, member) =>
      own
        .filter(({ role, term }, i) => role === 'candidate' && term !== own[i - 1]?.term)
        .map(({ atMs, term }) => ({ atMs, term, member })),
    )
    .sort((a, b) => a.atMs - b.atMs);
  return candidacies
    .filter(({ term }, i) => term !== candidacies[i - 1]?.term)
    .map(({ atMs, term, member }) => {
      const text = `The timer of ${name(member)} runs out, so it asks for votes in term ${term}`;
      return { atMs, tone: 'change', text };
    });
}

function tellHolders({ holds, overlaps, name, scene: { lock } }: Run): Draft[] {
  return holds.flatMap(({ member, fromMs: atMs, toMs, token, why }): Draft[] => {
    const withToken = token === undefined ? '' : ` with token ${formatToken(token)}`;
    const former = overlaps.find(({ fromMs }) => fromMs === atMs)?.members[0];
    const entry: Draft =
      former === undefined
        ? { atMs, tone: 'routine', text: `${name(member)} gets ${lock}${withToken}` }
        : {
            atMs,
            tone: 'change',
            text: `${name(member)} takes over${withToken}, while ${formatMember(former)} still believes that it has ${lock}`,
          };
    if (why !== 'expired') return [entry];
    return [entry, { atMs: toMs, tone: 'change', text: `${name(member)} gives up ${lock}` }];
  });
}

function tellFaults(run: Run): Draft[] {
  const { faults, periods, endMs, name } = run;
  const struck = [...new Set(faults.map(({ atMs }) => atMs))].map((atMs): Draft => {
    const together = faults.filter((fault) => fault.atMs === atMs);
    const parts = [...new Set(together.map(({ type }) => type))].map((type) =>
      describeFaults(
        together.filter((fault) => fault.type === type),
        run.scene,
      ),
    );
    const [only] = together;
    const hitsHolder =
      together.length === 1 &&
      (only?.type === 'pause' || only?.type === 'crash') &&
      run.holds.some(
        (hold) => hold.member === only.member && hold.fromMs <= atMs && atMs <= hold.toMs,
      );
    const text = parts.join(', and ') + (hitsHolder ? ` while it has ${run.scene.lock}` : '');
    return { atMs, tone: 'fault', text };
  });
  const awake = periods
    .filter(({ state, toMs }) => state === 'paused' && toMs < endMs)
    .map(
      ({ member, toMs: atMs }): Draft => ({
        atMs,
        tone: 'change',
        text: `${name(member)} wakes up`,
      }),
    );
  return [...struck, ...awake];
}

const list = new Intl.ListFormat('en');
const NAMED_MAX = 3;

function nameAll(members: readonly number[], { member: noun }: Scene): string {
  if (members.length > NAMED_MAX) return `${members.length.toLocaleString('en')} ${noun}s`;
  return `${noun}${members.length > 1 ? 's' : ''} ${list.format(members.map(formatMember))}`;
}

/** Describes faults of one type that strike at the same time. */
export function describeFaults(faults: readonly Fault[], scene: Scene): string {
  const fault = faults.at(-1)!;
  const members = faults.flatMap((each) => ('member' in each ? each.member : []));
  const names = nameAll(members, scene);
  const verb = (one: string, many: string): string => (members.length > 1 ? many : one);
  switch (fault.type) {
    case 'crash':
      return `${names} ${verb('crashes', 'crash')}`;
    case 'restart':
      return `${names} ${verb('starts', 'start')} again${fault.memory === 'lost' ? ' with erased memory' : ''}`;
    case 'pause':
      return `${names} ${verb('is', 'are')} paused for ${formatMs(fault.forMs)}`;
    case 'delay':
      return `the messages of ${names} are delayed for ${formatMs(fault.forMs)}`;
    case 'partition': {
      if (fault.groups.length === 0) return 'the network is repaired';
      const smaller = fault.groups.toSorted((a, b) => b.length - a.length).slice(1);
      return `the network cuts off ${nameAll(smaller.flat(), scene)}`;
    }
  }
}

/** A broken cable is no fault of the setup. It shows in the first message that is lost without a partition. */
function tellLoss({ messages, faults, name }: Run): Draft[] {
  const lost = messages.find(({ arrivesAtMs }) => arrivesAtMs === Number.POSITIVE_INFINITY);
  if (!lost || faults.some(({ atMs }) => atMs <= lost.atMs)) return [];
  const text = `A message from ${name(lost.from)} to ${name(lost.to)} is lost`;
  return [{ atMs: lost.atMs, tone: 'fault', text }];
}

/** The first write of the run, the first one after each takeover, and the first late one of each holder. */
function tellWrites(run: Run): Draft[] {
  const { writes, holds, name, scene } = run;
  const told = new Set<string>();
  let newest: Write | undefined;
  return writes.flatMap((write): Draft[] => {
    const { atMs, member, entry, token, result } = write;
    const before = newest;
    if (result === 'accepted') newest = write;
    if (told.has(`${entry} ${result}`)) return [];
    told.add(`${entry} ${result}`);
    if (result !== 'accepted') return tellLateWrite(run, write, before ?? write);
    if (!before) {
      const accepted = token === undefined ? 'its write' : `its token ${formatToken(token)}`;
      const text = `All is well: ${name(member)} writes, and the ${scene.resource} accepts ${accepted}`;
      const isHealthy = !run.faults.some((fault) => fault.atMs <= atMs);
      return isHealthy ? [{ atMs, tone: 'healthy', text }] : [];
    }
    const former = holds[before.entry - 1];
    const wasReleased = former?.why === 'released' && former.toMs <= atMs;
    if (wasReleased || write.mark === undefined || write.mark === before.mark) return [];
    const raises = run.isGuarded ? `, and raises its mark to ${formatToken(write.mark)}` : '';
    const text = `The ${scene.resource} accepts the write of ${name(member)}${raises}`;
    return [{ atMs, tone: 'change', text }];
  });
}

function tellLateWrite(run: Run, write: Write, newest: Write): Draft[] {
  const { atMs, sentAtMs, member, token, mark, result } = write;
  const [name, { resource }] = [run.name(member), run.scene];
  const hasWoken = run.periods.some(
    (period) => period.state === 'paused' && period.member === member && period.toMs === sentAtMs,
  );
  const withToken = token === undefined ? '' : ` with its old token ${formatToken(token)}`;
  const text = `${name} ${hasWoken ? 'wakes up and writes late' : 'still writes'}${withToken}`;
  const sent: Draft = { atMs: sentAtMs, tone: 'late', text, write };
  if (result === 'rejected') {
    const why = `token ${formatToken(token!)} is below its mark ${formatToken(mark!)}`;
    const text = `The ${resource} refuses the late write: ${why}`;
    return [sent, { atMs, tone: 'rejected', text, write }];
  }
  const cause =
    token === undefined
      ? 'Without a token'
      : run.isGuarded
        ? 'With a repeated token'
        : 'Without a guard';
  const harm = `${cause}, the late write of ${name} overwrites the newer data of ${run.name(newest.member)}`;
  return [sent, { atMs, tone: 'harm', text: harm, write }];
}
