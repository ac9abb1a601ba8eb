/**
 * Emulates `taskkill /pid PID /t /f` as Microsoft documents it, because Wine 8 doesn't support
 * `/t`.
 */
const { execSync } = require('node:child_process');

const [root, ...flags] = process.argv.slice(2);
if (flags.join(' ') !== '/t /f') process.exit(1);
const table = execSync('wmic process get parentprocessid,processid').toString('utf16le');
const rows = [...table.matchAll(/(\d+) +(\d+)/g)];
const tree = new Set(rows.some(([, , pid]) => pid === root) ? [root] : []);
for (const member of tree) for (const [, parent, pid] of rows) if (parent === member) tree.add(pid);
for (const pid of [...tree].reverse()) {
  try {
    process.kill(Number(pid));
  } catch {
    // The process already exited along with another one that we killed.
  }
}
