// Scans a ticket, and opens only when the office has recorded its use.
import { connect, HoldfastError } from 'holdfast';
import { guardedService } from 'holdfast/guard/http';

const { HOLDFAST_URL = './locks', OFFICE_URL = 'http://127.0.0.1:8080' } = process.env;
const ticket = `tickets/${process.argv[2] ?? 42}`;

await using locks = await connect(HOLDFAST_URL, { ttl: '3s' });
const office = await guardedService(OFFICE_URL, { locks });

const isAccepted = await office.withLock(ticket, async (fetch) => {
  if ((await (await fetch(ticket)).text()) !== 'valid') return false;
  const use = () => fetch(ticket, { method: 'PUT' });
  const answer = await use().catch((error) => {
    if (!HoldfastError.is(error, 'unavailable')) throw error;
    // If the office still accepts this token, no other gate has seen the ticket in between.
    console.log('got no answer, and asks again');
    return use();
  });
  return answer.ok;
});
console.log(isAccepted ? `opens for ${ticket}` : `stays closed for ${ticket}`);
