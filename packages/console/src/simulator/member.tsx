/** Draws a member as a disc, with a ring for its timer and labels for its role, term, and vote. */
import type { JSX } from 'preact';
import type { Layout } from './layout.ts';
import type { MemberNow } from './moment.ts';
import { nameMember, type Scene } from './scenes.ts';
import { capitalize, formatMember, formatRunningMs, formatToken } from './words.ts';

const STATES = {
  holds: 'holds the lock',
  waits: 'waiting',
  paused: 'paused',
  crashed: 'crashed',
  cut: 'cut off',
};

/** Summarizes a member's state in a word or two, such as "leader" or "paused." */
function describeRole({ states, status }: MemberNow, scene: Scene): string {
  const trouble = (['crashed', 'paused', 'cut'] as const).find((state) => states.includes(state));
  const holder = status?.role === 'leader' ? 'leader' : 'holder';
  if (trouble === 'paused' && states.includes('holds')) return `paused ${holder}`;
  if (trouble) return STATES[trouble];
  if (states.includes('holds')) return holder;
  if (status?.role === 'coordinator') return scene.coordinator;
  return status?.role ?? (states.includes('waits') ? 'waiting' : '');
}

function describeTerm({ status, token }: MemberNow): string {
  if (status?.term !== undefined) return `term ${status.term}`;
  if (token !== undefined) return `token ${formatToken(token)}`;
  if (status?.epoch) return `epoch ${status.epoch}`;
  return status?.ballot ? `ballot ${status.ballot}` : '';
}

function describeVote({ status }: MemberNow): string {
  if (status?.votes) return status.votes === 1 ? '1 vote' : `${status.votes} votes`;
  return status?.votedFor === undefined ? '' : `voted for ${formatMember(status.votedFor)}`;
}

function describeTimer({ status, leftMs, states }: MemberNow): string {
  if (!status?.timer || leftMs === undefined) return '';
  if (leftMs === 0 && states.includes('paused')) return 'timer is overdue';
  return `${status.timer.title} ${formatRunningMs(leftMs, status.timer.totalMs)}`;
}

function describeBriefly(now: MemberNow, scene: Scene): string {
  const { states, status } = now;
  const stopped = states.find((state) => state === 'paused' || state === 'crashed');
  if (stopped) return stopped;
  if (states.includes('holds') || status?.votedFor === undefined) {
    return describeTerm(now) || describeRole(now, scene);
  }
  const term = status.term === undefined ? 'voted ' : `term ${status.term}, `;
  return `${term}for ${formatMember(status.votedFor)}`;
}

export function Member(props: {
  readonly member: number;
  readonly now: MemberNow;
  readonly layout: Layout;
  readonly scene: Scene;
  readonly onClick: () => void;
}): JSX.Element {
  const { member, now, layout, scene, onClick } = props;
  const { states, status, leftMs = 0 } = now;
  const [x, y] = layout.places[member]!;
  const letter = formatMember(member);
  const name = capitalize(nameMember(scene, member));
  const [role, term] = [describeRole(now, scene), describeTerm(now)];
  const standing = [term, describeVote(now)].filter(Boolean).join(', ');
  const state = states.map((name) => STATES[name]).join(', ') || 'idle';
  const summary = [`${letter}: ${state}`, standing].filter(Boolean).join('; ');
  const share = status?.timer ? Math.min(1, leftMs / status.timer.totalMs || 0) : 0;
  const side = x < layout.center[0] - 1 ? 'left' : 'right';
  return (
    <div
      class={`member ${side} ${states.join(' ')}`}
      data-role={status?.role}
      style={{ translate: `${x}px ${y}px` }}
    >
      <button type="button" aria-label={summary} title={summary} onClick={onClick}>
        <svg class="dial" viewBox="-16 -16 32 32" aria-hidden="true">
          <circle class="track" r="15" />
          {share > 0 && (
            <circle
              class="ring"
              r="15"
              pathLength={1}
              stroke-dasharray={`${share.toFixed(2)} 1`}
              transform="rotate(-90)"
            />
          )}
          <circle class="disc" r="12.4" />
          {layout.isWide && (
            <path
              class="icon"
              d={scene.roles[member]?.icon ?? scene.icon}
              transform={
                layout.detail === 'full'
                  ? 'scale(.85) translate(-8 -8)'
                  : 'scale(.62) translate(-8 -15.5)'
              }
            />
          )}
        </svg>
        {layout.detail !== 'full' && <span class="letter">{letter}</span>}
      </button>
      {layout.detail === 'compact' && (
        <div class="label">
          {scene.roles[member] && <b>{name}</b>}
          <div>{describeBriefly(now, scene)}</div>
        </div>
      )}
      {layout.detail === 'full' && (
        <div class="label">
          <div>
            <b>{name}</b> {role && <span class="role">{role}</span>}
          </div>
          <div>
            {standing}
            {status?.votes && <Votes votes={status.votes} />}
          </div>
          <div class="faint">{describeTimer(now)}</div>
        </div>
      )}
    </div>
  );
}

/** Draws a dot for each vote that a member has received, in the same color as vote messages. */
function Votes({ votes }: { readonly votes: number }): JSX.Element {
  const width = 7 * votes;
  return (
    <svg class="votes" width={width} height="8" aria-hidden="true">
      <path d={`M3 4${'h0m7 0'.repeat(votes)}`} />
    </svg>
  );
}
