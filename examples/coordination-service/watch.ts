// Prints the list whenever it changes, and reports hosts that join, leave, or fail.
import { connect } from 'holdfast';

await using locks = await connect(process.env.HOLDFAST_URL ?? './locks');

async function watchList(): Promise<void> {
  await using config = locks.view('config/');
  for await (const view of config.changes()) {
    const list = view.get('config/hosts');
    console.log(list ? `sees ${list.value} as version ${list.version}` : 'sees no list yet');
  }
}

async function watchHosts(): Promise<void> {
  for await (const { type, member } of locks.group('hosts').events()) {
    console.log(`reports that ${member.value} ${type}`);
  }
}

await Promise.all([watchList(), watchHosts()]);
