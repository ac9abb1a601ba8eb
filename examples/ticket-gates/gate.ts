// Scans a ticket, and only opens the gate once the office has marked the ticket as used.
import { connect, HoldfastError } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', OFFICE_URL = 'http://127.0.0.1:8080' } = process.env;
const ticket = `tickets/${process.argv[2] ?? 42}`;
const gate = process.argv[3] ?? 'north';

await using locks = await connect(HOLDFAST_URL, { ttl: '3s' });
const office = await guardedService(OFFICE_URL, { locks });

const isAccepted = await office.withLock(ticket, async (fetch) => {
  if ((await (await fetch(ticket)).text()) !== 'valid') return false;
  const use = () => fetch(ticket, { method: 'PUT', body: gate });
  const answer = await use().catch((error) => {
    if (!HoldfastError.is(error, 'unavailable')) throw error;
    // Retrying is safe. If the office still accepts our token, no other gate has checked this
    // ticket in the meantime.
    console.log('gets no response, and retries');
    return use();
  });
  return answer.ok;
});
console.log(isAccepted ? `opens for ${ticket}` : `stays closed for ${ticket}`);
