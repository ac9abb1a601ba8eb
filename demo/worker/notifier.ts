/** The elected leader emails a shipping notice for each parcel, starting after the last one sent. */
import { setTimeout as sleep } from 'node:timers/promises';
import { ELECTION } from '../settings.ts';
import { callService, holdfast, isProtected, narrate } from './shared.ts';

const say = narrate('cut-off-leader');

void holdfast.election(ELECTION).lead(async (leadership) => {
  const { signal, token } = leadership;
  await say(`becomes the leader with fencing token ${token}, and takes over the emails.`, {
    activity: { kind: 'holding', label: 'leader' },
  });
  signal.addEventListener('abort', narrateAbort);

  let parcel = Number(await callService('/last-parcel', { signal }));
  while (leadership.held || !isProtected('cut-off-leader')) {
    await callService(`/emails?parcel=${++parcel}`, { method: 'POST' });
    await sleep(500);
  }
});

function narrateAbort(): Promise<void> {
  if (isProtected('cut-off-leader'))
    return say("can't renew its lease, so it stops sending emails.", {
      activity: { kind: 'down', label: 'stopped' },
    });
  return say("can't renew its lease, but it doesn't check, and keeps sending emails.", {
    activity: { kind: 'stale', label: 'thinks it leads' },
  });
}
