// Renders the booking page as plain HTML forms. The `html` tag escapes every value.
import { html } from 'hono/html';
import { type bookings, type reports, SEATS } from './schema.ts';

interface View {
  replica: string;
  booked: (typeof bookings.$inferSelect)[];
  latest: (typeof reports.$inferSelect)[];
  query: Record<string, string | undefined>;
}

const RESULTS = new Map([
  ['booked', 'is yours.'],
  ['taken', 'was just booked by another guest.'],
  ['failed', "couldn't be confirmed. If it's still free, try again."],
]);

export function page({ replica, booked, latest, query }: View) {
  const result = RESULTS.get(query.result ?? '');
  const seats = SEATS.map((seat) => {
    const guests = booked.filter((one) => one.seat === seat).map((one) => one.customer);
    return guests.length > 0
      ? html`<button disabled>${seat}<small>${guests.join(', ')}</small></button>`
      : html`<button formaction="/seats/${seat}">${seat}</button>`;
  });
  const lines = latest.map(
    (one) =>
      html`<li>${one.at.toUTCString()}: ${one.booked} booked, counted by ${one.replica}</li>`,
  );
  return html`<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Book a seat</title>
<style>
  :root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
  body { max-width: 40rem; margin: 2rem auto; padding: 0 1rem }
  header { display: flex; flex-wrap: wrap; justify-content: space-between; align-items: baseline }
  input, button { font: inherit; padding: .4rem .8rem; border: 1px solid #888; border-radius: .4rem }
  button:enabled { background: #0f766e; border: 0; color: white; cursor: pointer }
  button:enabled:hover { background: #134e4a }
  button:disabled { background: #8882; border: 0; color: inherit }
  small { display: block; overflow: hidden; text-overflow: ellipsis; white-space: nowrap }
  [role=status] { padding: .6rem 1rem; border-left: 4px solid #0f766e; background: #0f766e22 }
  .stage { margin-top: 1.5rem; padding: .4rem; border-radius: 0 0 3rem 3rem; background: #8882; text-align: center }
  .seats { display: grid; grid-template-columns: repeat(8, minmax(0, 1fr)); gap: .4rem }
  .seats button { height: 3.4rem; padding: 0; line-height: 1.2 }
</style>
<header><h1>Book a seat</h1><span>Served by ${replica} · <a href="/admin/locks">Console</a></span></header>
<main>
  <p role="status">${result ? `Seat ${query.seat} ${result}` : 'Enter your name and choose a seat.'}</p>
  <form method="post">
    <!-- Otherwise the Enter key would book the first seat. -->
    <button disabled hidden></button>
    <label>Your name <input name="customer" value="${query.customer}" maxlength="40" required></label>
    <p class="stage">Stage</p>
    <div class="seats">${seats}</div>
  </form>
  <h2>Nightly report</h2>
  <p>At 02:00, one of the replicas counts the bookings.</p>
  <ul>${lines}</ul>
  <form method="post" action="/admin/report"><button>Run it now</button></form>
</main>
</html>`;
}
