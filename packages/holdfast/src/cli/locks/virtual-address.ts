/**
 * Keeps an IP address on this machine while it leads an election. The address has a lifetime in the kernel that ends before
 * the lease, and each renewal of the lease extends it. So the kernel removes the address of a process that was stopped or
 * killed, before another machine leads and adds it.
 */
import { execFile } from 'node:child_process';
import { isIP } from 'node:net';
import { systemClock as clock } from '../../base/node/system.ts';
import type { Grant } from '../../client/grant.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { printMessage } from '../output.ts';

export interface VirtualAddress {
  /** With its prefix length: `10.0.0.1/24`. */
  readonly address: string;
  readonly device: string;
}

/** A command may take this long. */
const COMMAND_S = 1;
/** Linux removes several expired addresses at once, and some of them up to a second late. */
const REMOVAL_S = 1;
/** With a shorter TTL, the lifetime could end before the next renewal. */
const TTL_MS_MIN = 6_000;

/**
 * A Perl script that sets an alarm and then execs a command. It replaces the argument `LIFETIME` with the seconds left
 * until a deadline on the clock of /proc/uptime, less a margin. The alarm survives the exec. So a process that is
 * suspended and resumed later is killed before it can give the address an outdated lifetime.
 */
const RUN_BEFORE = `alarm ${COMMAND_S}; open U, "/proc/uptime" or die "/proc/uptime: $!";
  my $left = int(shift() - (split " ", <U>)[0] - ${COMMAND_S + REMOVAL_S}); exit if $left < 1;
  s/^LIFETIME$/$left/ for @ARGV; exec @ARGV or die "$ARGV[0]: $!\\n"`;

/** Parses `10.0.0.1/24 dev eth0`, the form of `ip address add`. */
export function parseVirtualAddress(text: string): VirtualAddress {
  if (process.platform !== 'linux') {
    const problem = '--address needs Linux: leave it out, and let the command set the address';
    throw new HoldfastError('unsupported', problem);
  }
  const [, ip = '', prefix, device = ''] = /^(\S+)\/(\d{1,3}) dev (\S{1,15})$/.exec(text) ?? [];
  const version = isIP(ip);
  if (version && Number(prefix) <= (version === 4 ? 32 : 128)) {
    return { address: `${ip}/${prefix}`, device };
  }
  const advice = `--address takes an address, its prefix length and a device in quotes: "10.0.0.1/24 dev eth0"`;
  throw invalidArgument(`${advice}, not ${JSON.stringify(text)}`);
}

/**
 * Adds the addresses before the work and removes them after it, or when the grant ends. After each renewal they are extended
 * and announced to the network again. If that fails, the grant is released, so that another machine can lead.
 */
export async function runWithAddresses<T>(
  grant: Grant,
  addresses: readonly VirtualAddress[],
  callback: () => Promise<T>,
): Promise<T> {
  if (addresses.length > 0 && grant.session.ttlMs < TTL_MS_MIN) {
    const text = `--ttl: an address needs at least ${TTL_MS_MIN / 1_000}s`;
    throw invalidArgument(text);
  }
  /** Serializes the changes, so that the removal is the last one. */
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
    // First the addresses: another machine adds them as soon as the grant is released.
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
    throw new HoldfastError('unavailable', `cannot add ${address} to ${device}: ${problem}`);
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
  if (problem && grant.held) printMessage(`holdfast: cannot announce ${address}: ${problem}`);
}

async function removeAddress({ address, device }: VirtualAddress): Promise<void> {
  await run('ip', 'address', 'delete', address, 'dev', device);
}

/** The deadline in seconds on the clock of /proc/uptime. */
function deadlineOf({ session }: Grant): number {
  // Reads the clock first: if this process is suspended in between, the result is too early, not too late.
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

/** Resolves with the problem, if there is one. A command that was ended by its alarm is repeated after the next renewal. */
function run(command: string, ...args: readonly string[]): Promise<string | undefined> {
  return new Promise((resolve) => {
    execFile(command, args, (error, _, stderr) => {
      if (!error || error.signal === 'SIGALRM') resolve(undefined);
      else resolve(stderr.trim() || error.message);
    });
  });
}
