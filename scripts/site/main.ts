/** The program behind `npm run site`. */
import { parseArgs } from 'node:util';
import { BUILT, buildSite, serveSite } from './build.ts';

const { values } = parseArgs({
  options: { port: { type: 'string', default: '4173' }, build: { type: 'boolean' } },
});

for (const link of await buildSite(console.log)) {
  console.error(`Broken link: ${link}`);
  process.exitCode = 1;
}
if (values.build) console.log(`Built the site in ${BUILT}`);
else console.log(`${(await serveSite(Number(values.port))).origin}/  (press Ctrl-C to stop)`);
