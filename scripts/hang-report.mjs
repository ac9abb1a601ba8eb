/**
 * Diagnoses a hung test run by printing the runner's process tree and each worker's JavaScript
 * stack. Each worker is killed after it's inspected, because the debugger can only attach to one
 * process at a time.
 */
import { spawn } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';

const STEP_MS = 2_000;
const RESPONSE_MS_MAX = 10_000;
const COMMAND_LENGTH_MAX = 160;

/** Prints the report. */
export async function reportHang(runner) {
  const processes = [...descendants(runner)];
  for (const { pid, depth } of processes) console.log('  '.repeat(depth) + describeProcess(pid));
  for (const { pid, depth } of processes) {
    if (depth > 1) continue;
    console.log(`Stack trace for process ${pid}:`);
    for (const line of await readStack(pid)) console.log(line);
    kill(pid);
  }
}

function kill(pid) {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The process has already exited.
  }
}

function* descendants(pid, depth = 1) {
  if (!existsSync('/proc/self/stat')) return;
  for (const name of readdirSync('/proc')) {
    if (!/^\d+$/.test(name) || Number(readStat(name)?.[1]) !== pid) continue;
    yield { pid: Number(name), depth };
    yield* descendants(Number(name), depth + 1);
  }
}

/**
 * Returns the fields of /proc/PID/stat, starting with the state. The parenthesized command name
 * before it can contain any character.
 */
function readStat(pid) {
  try {
    return readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ');
  } catch {
    return undefined;
  }
}

function describeProcess(pid) {
  try {
    const command = readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim();
    const waits = readFileSync(`/proc/${pid}/wchan`, 'utf8');
    return `${pid} ${readStat(pid)?.[0]} ${waits} ${command.slice(0, COMMAND_LENGTH_MAX)}`;
  } catch {
    return `${pid} has exited`;
  }
}

/** The debugger can interrupt an endless loop, but not a blocking system call. */
async function readStack(pid) {
  const debug = spawn(process.execPath, ['inspect', '-p', String(pid)], {
    timeout: RESPONSE_MS_MAX,
  });
  let output = '';
  debug.stdout.on('data', (data) => {
    output += data;
  });
  debug.stdin.on('error', () => {});
  debug.on('error', () => {});
  const ended = new Promise((resolve) => debug.once('close', resolve));
  for (const line of ['pause', 'bt', '.exit']) {
    await pause(STEP_MS);
    debug.stdin.write(`${line}\n`);
  }
  await ended;
  const frames = output.split('\n').filter((line) => /#\d/.test(line));
  return frames.length > 0
    ? frames
    : ['No JavaScript stack. The process is idle or waiting for a child process.'];
}
