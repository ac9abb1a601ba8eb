/**
 * Assigns an IP address to this machine while it's the leader. We give the address a kernel
 * lifetime that runs out before the lease does, and extend it on every renewal. That way, if this
 * process is frozen or killed, the kernel removes the address before the next leader adds it.
 */
import { execFile } from 'node:child_process';
import { isIP } from 'node:net';
import { systemClock as clock } from '../../base/node/system.ts';
import type { Grant } from '../../client/grant.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { printMessage } from '../output.ts';

export interface VirtualAddress {
  /** Includes the prefix length, as in `10.0.0.1/24`. */
  readonly address: string;
  readonly device: string;
}

/** The timeout for each `ip` or `arping` command. */
const COMMAND_S = 1;
/** Linux removes expired addresses in batches, up to a second late. */
const REMOVAL_S = 1;
/** With a shorter TTL, the address could expire before the next renewal. */
const TTL_MS_MIN = 6_000;

/**
 * A Perl script that sets an alarm and then execs a command. It replaces the `LIFETIME` argument
 * with the seconds left until the deadline (by /proc/uptime), minus a margin. Because the alarm
 * survives the exec, a process that's suspended and later resumed gets killed before it can apply
 * an outdated lifetime.
 */
const RUN_BEFORE = `alarm ${COMMAND_S}; open U, "/proc/uptime" or die "/proc/uptime: $!";
  my $left = int(shift() - (split " ", <U>)[0] - ${COMMAND_S + REMOVAL_S}); exit if $left < 1;
  s/^LIFETIME$/$left/ for @ARGV; exec @ARGV or die "$ARGV[0]: $!\\n"`;

/** Parses `10.0.0.1/24 dev eth0`, the same syntax as `ip address add`. */
export function parseVirtualAddress(text: string): VirtualAddress {
  if (process.platform !== 'linux') {
    const problem =
      '--address only works on Linux. Leave it out, and have your command set the address.';
    throw new HoldfastError('unsupported', problem);
  }
  const [, ip = '', prefix, device = ''] = /^(\S+)\/(\d{1,3}) dev (\S{1,15})$/.exec(text) ?? [];
  const version = isIP(ip);
  if (version && Number(prefix) <= (version === 4 ? 32 : 128)) {
    return { address: `${ip}/${prefix}`, device };
  }
  const advice =
    '--address must be a quoted address, prefix length, and device, such as "10.0.0.1/24 dev eth0"';
  throw invalidArgument(`${advice}, got ${JSON.stringify(text)}.`);
}

/**
 * Adds the addresses, runs the callback, and removes them when it finishes or the lock is lost.
 * Each renewal extends the addresses and announces them to the network again. If they can't be
 * extended, the lock is released so that another machine can take over.
 */
export async function runWithAddresses<T>(
  grant: Grant,
  addresses: readonly VirtualAddress[],
  callback: () => Promise<T>,
): Promise<T> {
  if (addresses.length > 0 && grant.session.ttlMs < TTL_MS_MIN) {
    const text = `--ttl must be at least ${TTL_MS_MIN / 1_000}s when you use --address.`;
    throw invalidArgument(text);
  }
  /** Serializes changes, so that the removal always runs last. */
  let change = Promise.resolve();
  const changeAll = (apply: (address: VirtualAddress) => Promise<void>): Promise<void> => {
    const applyAll = async (): Promise<void> => void (await Promise.all(addresses.map(apply)));
    change = change.then(applyAll, applyAll);
    return change;
  };
  const extend = (): Promise<void> => changeAll((address) => extendAddress(grant, address));
  const remove = (): Promise<void> => {
    stopExtending();
    return changeAll(removeAddress);
  };
  const giveUp = async (error: Error): Promise<void> => {
    printMessage(`holdfast: ${error.message}`);
    // Remove the addresses first, because another machine adds them as soon as the lock is
    // released.
    await remove();
    await grant.release().catch(() => {});
  };
  const stopExtending = grant.session.onRenewal(() => {
    void extend().catch(giveUp);
  });
  grant.onEnd(() => void remove());
  try {
    await extend();
    return await callback();
  } finally {
    await remove();
  }
}

async function extendAddress(grant: Grant, { address, device }: VirtualAddress): Promise<void> {
  const lifetime = ['valid_lft', 'LIFETIME', 'preferred_lft', 'LIFETIME'];
  const command = ['ip', 'address', 'replace', address, 'dev', device, ...lifetime];
  const problem = await runBefore(deadlineOf(grant), command);
  if (problem) {
    throw new HoldfastError('unavailable', `Couldn't add ${address} to ${device}: ${problem}`);
  }
  void announce(grant, { address, device });
}

/**
 * Sends a gratuitous ARP. Otherwise neighbors would send to the previous leader until their ARP entries expire. The
 * kernel announces IPv6 addresses itself, if `ndisc_notify` is set. `arping` fails if the address is gone.
 */
async function announce(grant: Grant, { address, device }: VirtualAddress): Promise<void> {
  const [ip = ''] = address.split('/');
  if (isIP(ip) !== 4) return;
  const command = ['arping', '-q', '-U', '-c', '1', '-I', device, ip];
  const problem = await runBefore(deadlineOf(grant), command);
  if (problem && grant.held) printMessage(`holdfast: Couldn't announce ${address}: ${problem}`);
}

async function removeAddress({ address, device }: VirtualAddress): Promise<void> {
  await run('ip', 'address', 'delete', address, 'dev', device);
}

/** Returns the deadline in seconds, on the same clock as /proc/uptime. */
function deadlineOf({ session }: Grant): number {
  // Read the clock first. If this process is suspended between the two reads, the deadline comes
  // out early rather than late.
  const nowMs = clock.uptime();
  return (nowMs + session.remainingMs) / 1_000;
}

/** Runs a command that has no effect after the deadline. Resolves like `run`. */
export function runBefore(
  deadlineS: number,
  command: readonly string[],
): Promise<string | undefined> {
  return run('perl', '-e', RUN_BEFORE, String(deadlineS), ...command);
}

/**
 * Resolves to an error message if the command fails. Being killed by the alarm doesn't count,
 * because the next renewal retries the command.
 */
function run(command: string, ...args: readonly string[]): Promise<string | undefined> {
  return new Promise((resolve) => {
    execFile(command, args, (error, _, stderr) => {
      if (!error || error.signal === 'SIGALRM') resolve(undefined);
      else resolve(stderr.trim() || error.message);
    });
  });
}
