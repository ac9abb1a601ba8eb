/** Turns a run's events into captions that each say what just happened. */
import type { Fault } from '../../../simulator/src/world/setup.ts';
import type { MemberPeriod, Picture, Write } from './picture.ts';
import { nameMember, type Scene } from './scenes.ts';
import { type Draft, READ_MS, type Run, type Sentence } from './sentence.ts';
import type { Status } from './statuses.ts';
import { tellDepartures, tellPurges, tellQueueing, tellRepairs } from './view-narration.ts';
import { capitalize, formatMember, formatMs, formatToken } from './words.ts';

type Narrator = (run: Run) => Draft[];

const LOCK_NARRATORS = [tellRequests, tellCoordinators, tellElections, tellHolders, tellWrites];

/** Skips routine handoffs. An ad hoc network has hundreds, which would bury its link repairs. */
const tellTakeovers: Narrator = (run) => tellHolders(run).filter(({ tone }) => tone !== 'routine');

const NARRATORS: Readonly<Record<Scene['view'], readonly Narrator[]>> = {
  members: LOCK_NARRATORS,
  mesh: [tellRepairs, tellTakeovers, tellWrites],
  delay: [tellHolders, tellDepartures],
  caches: [tellPurges],
  queue: [tellQueueing],
};

/**
 * Returns a run's captions in chronological order. The first is at time 0, and no two share a time.
 */
export function narrate(picture: Picture, scene: Scene): Sentence[] {
  const holds = picture.periods.filter(({ state }) => state === 'holds');
  const name = (member: number): string => nameMember(scene, member);
  const run = { ...picture, scene, holds, name };
  const tones = Object.keys(READ_MS);
  const start = `All ${picture.members.toLocaleString('en')} ${scene.member}s start healthy`;
  const drafts: Draft[] = [
    { atMs: 0, tone: 'healthy', text: start },
    ...[tellFaults, tellLoss, ...NARRATORS[scene.view]].flatMap((tell) => tell(run)),
  ];
  return drafts
    .sort((a, b) => a.atMs - b.atMs || tones.indexOf(b.tone) - tones.indexOf(a.tone))
    .filter(({ atMs }, i) => atMs <= picture.endMs && atMs !== drafts[i - 1]?.atMs)
    .map((draft) => ({
      ...draft,
      text: `${capitalize(draft.text)}.`,
      readMs: READ_MS[draft.tone],
    }));
}

/**
 * Narrates a request only if the lock was idle before it, and a release only if the lock is idle
 * afterward. Narrating all of them would drown out the other captions.
 */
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
      drafts.push({ atMs, tone: 'routine', text: `${name(member)} requests ${lock}` });
    }
    if (toMs >= (latest?.toMs ?? 0)) latest = period;
  }
  tellRelease();
  return drafts;
}

function tellCoordinators({ statuses, holds, name }: Run): Draft[] {
  return statuses.flatMap((own, member) =>
    own
      .filter(({ role }, i) => role === 'coordinator' && role !== own[i - 1]?.role)
      .map((status) => ({
        atMs: status.atMs,
        tone: 'change',
        text: `${name(member)} ${describeTakeover(status, holds[0])}`,
      })),
  );
}

function describeTakeover(
  { atMs, epoch, oldLeasesEndAt }: Status,
  firstHold: MemberPeriod | undefined,
): string {
  if (!epoch) return 'becomes the coordinator';
  if (!firstHold || atMs < firstHold.fromMs) return `takes charge and starts epoch ${epoch}`;
  const waiting = oldLeasesEndAt === undefined ? "doesn't wait" : 'waits';
  return `starts epoch ${epoch}, and ${waiting} for the old leases to expire`;
}

/** Narrates the start of each election, naming only the term's first candidate. */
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
      const text = `${name(member)} times out and requests votes for term ${term}`;
      return { atMs, tone: 'change', text };
    });
}

function tellHolders(run: Run): Draft[] {
  return run.holds.flatMap((hold): Draft[] => {
    const entry: Draft = { atMs: hold.fromMs, ...describeEntry(run, hold) };
    const continues = run.holds.some(
      (next) => next !== hold && next.member === hold.member && next.fromMs === hold.toMs,
    );
    if (hold.why !== 'expired' || continues) return [entry];
    const text = `${run.name(hold.member)} gives up ${run.scene.lock}`;
    return [entry, { atMs: hold.toMs, tone: 'change', text }];
  });
}

function describeEntry(run: Run, { member, fromMs, token }: MemberPeriod): Omit<Draft, 'atMs'> {
  const [name, { lock }] = [run.name(member), run.scene];
  const withToken = token === undefined ? '' : ` with token ${formatToken(token)}`;
  const twin = withToken && run.holds.find((hold) => hold.token === token && hold.fromMs < fromMs);
  if (twin) {
    const text = `${name} gets ${lock}${withToken}, the same token that ${formatMember(twin.member)} got`;
    return { tone: 'harm', text };
  }
  const former = run.overlaps.find((overlap) => overlap.fromMs === fromMs)?.members[0];
  if (former === undefined) return { tone: 'routine', text: `${name} gets ${lock}${withToken}` };
  const text = `${name} takes over${withToken}, but ${formatMember(former)} still thinks it has ${lock}`;
  // Overlapping holders count as harmful if there's no token to tell them apart.
  return { tone: token === undefined || run.scene.forbidsOverlap ? 'harm' : 'change', text };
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

function nameAll(members: readonly number[], scene: Scene): string {
  const noun = scene.member;
  if (members.length > NAMED_MAX) return `${members.length.toLocaleString('en')} ${noun}s`;
  if (members.some((member) => scene.roles[member])) {
    return list.format(members.map((member) => nameMember(scene, member)));
  }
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
      return `${names} ${verb('restarts', 'restart')}${fault.memory === 'lost' ? ' with no saved state' : ''}`;
    case 'pause':
      return `${names} ${verb('is', 'are')} paused for ${formatMs(fault.forMs)}`;
    case 'delay':
      return `messages to and from ${names} are delayed for ${formatMs(fault.forMs)}`;
    case 'partition': {
      if (fault.groups.length === 0) return 'the partition heals';
      const smaller = fault.groups.toSorted((a, b) => b.length - a.length).slice(1);
      return `a partition cuts off ${nameAll(smaller.flat(), scene)}`;
    }
  }
}

/**
 * Narrates a broken cable. It isn't in the run's list of faults, so we detect it from the first
 * lost message, as long as no fault came before that message.
 */
function tellLoss({ messages, faults, name }: Run): Draft[] {
  const lost = messages.find(({ arrivesAtMs }) => arrivesAtMs === Number.POSITIVE_INFINITY);
  if (!lost || faults.some(({ atMs }) => atMs <= lost.atMs)) return [];
  const text = `A message from ${name(lost.from)} to ${name(lost.to)} is lost`;
  return [{ atMs: lost.atMs, tone: 'fault', text }];
}

/**
 * Narrates the run's first write, the first write after each takeover, and each holder's first
 * stale write.
 */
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
    if (result !== 'accepted') return tellStaleWrite(run, write, before ?? write);
    if (!before) {
      const withToken = token === undefined ? '' : ` with fencing token ${formatToken(token)}`;
      const text = `${name(member)} writes${withToken}, and the ${scene.resource} accepts it`;
      const isHealthy = !run.faults.some((fault) => fault.atMs <= atMs);
      return isHealthy ? [{ atMs, tone: 'healthy', text }] : [];
    }
    const former = holds[before.entry - 1];
    const wasReleased = former?.why === 'released' && former.toMs <= atMs;
    if (wasReleased || write.mark === undefined || write.mark === before.mark) return [];
    const records = run.isGuarded ? ` and records token ${formatToken(write.mark)}` : '';
    const text = `The ${scene.resource} accepts ${name(member)}'s write${records}`;
    return [{ atMs, tone: 'change', text }];
  });
}

function tellStaleWrite(run: Run, write: Write, newest: Write): Draft[] {
  const { atMs, sentAtMs, member, token, mark, result } = write;
  const [name, { resource }] = [run.name(member), run.scene];
  const hasWoken = run.periods.some(
    (period) => period.state === 'paused' && period.member === member && period.toMs === sentAtMs,
  );
  const withToken = token === undefined ? '' : ` with its old token ${formatToken(token)}`;
  const text = `${name} ${hasWoken ? 'wakes up and writes' : 'keeps writing'}${withToken}`;
  const sent: Draft = { atMs: sentAtMs, tone: 'late', text, write };
  if (result === 'rejected') {
    const why = `token ${formatToken(token!)} is older than token ${formatToken(mark!)}`;
    const text = `The ${resource} rejects the stale write: ${why}`;
    return [sent, { atMs, tone: 'rejected', text, write }];
  }
  const cause =
    token === undefined
      ? 'Without a token'
      : run.isGuarded
        ? 'With a duplicate token'
        : 'Without a guard';
  const harm = `${cause}, ${name}'s stale write overwrites ${run.name(newest.member)}'s newer data`;
  return [sent, { atMs, tone: 'harm', text: harm, write }];
}
