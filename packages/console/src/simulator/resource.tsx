/** The resource on the stage with its high-water mark, and the write that's in flight to it. */
import type { JSX } from 'preact';
import { between, findWay, type Layout } from './layout.ts';
import { findProgress } from './moment.ts';
import type { Write } from './picture.ts';
import { scene, sentence } from './playback.ts';
import type { Recording } from './recording.ts';
import { countUntil } from './search.ts';
import { capitalize, formatMember, formatToken } from './words.ts';

interface Props {
  readonly shown: Recording;
  readonly layout: Layout;
  readonly atMs: number;
}

export function Resource(props: Props): JSX.Element {
  const { shown, layout, atMs } = props;
  const { writes, isGuarded } = shown;
  const arrived = countUntil(writes, atMs, (write) => write.atMs);
  const mark = writes[arrived - 1]?.mark;
  const stored = writes.findLast((write, i) => i < arrived && write.result !== 'rejected');
  const isStale = stored?.result === 'stale';
  const [x, y] = layout.center;
  const { width, height } = layout.centerSize;
  return (
    <>
      <div
        class={`resource ${isGuarded ? 'guarded' : ''} ${isStale ? 'stale' : ''}`}
        style={{
          translate: `${x - width / 2}px ${y - height / 2}px`,
          width: `${width}px`,
          height: `${height}px`,
        }}
      >
        <b>{capitalize(scene.value.resource)}</b>
        <div class="mark">
          {!isGuarded ? (
            'no guard'
          ) : mark === undefined ? (
            'no token yet'
          ) : (
            <>
              highest token <b>{formatToken(mark)}</b>
            </>
          )}
        </div>
        <div>
          {stored ? `${formatMember(stored.member)}'s ${isStale ? 'stale data' : 'data'}` : 'empty'}
        </div>
      </div>
      <Parcel {...props} />
    </>
  );
}

/**
 * Picks the one write to draw, so that writes never cover each other. A stale write stays at the
 * resource for as long as the caption is about it.
 */
function findParcel({ shown, atMs }: Props): readonly [Write, part: number] | undefined {
  const late = sentence.value?.write;
  if (late) return [late, Math.min(1, findProgress(shown, [late.sentAtMs, late.atMs], atMs))];
  const write = shown.writes[countUntil(shown.writes, atMs, ({ sentAtMs }) => sentAtMs) - 1];
  const part = write ? findProgress(shown, [write.sentAtMs, write.atMs], atMs) : 1;
  return write && part < 1 ? [write, part] : undefined;
}

function Parcel(props: Props): JSX.Element | null {
  const { layout } = props;
  const found = findParcel(props);
  if (!found) return null;
  const [write, part] = found;
  const { member, token, result } = write;
  const [x, y] = between(...findWay(layout, member), part);
  const kind = result === 'accepted' || write.atMs <= props.atMs ? result : 'late';
  // On a crowded stage, hide the write's token, because it would cover the members' labels.
  const hasRoom = layout.detail === 'full';
  return (
    <div
      class={`parcel ${kind}`}
      style={{ translate: `calc(${x}px - 50%) calc(${y}px - 50%)` }}
      aria-hidden="true"
    >
      {hasRoom && (token === undefined ? 'write' : `token ${formatToken(token)}`)}
    </div>
  );
}
