/**
 * Runs the commands from the Dockerfile and systemd units, with paths redirected to a clean folder
 * and ports bound to loopback.
 */
import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { VERSION } from '../../../../packages/holdfast/src/model/version.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { freePort } from '../../../support/servers/daemon.ts';
import { eventually } from '../../../support/waiting.ts';

const CLIENT = '/etc/holdfast/client';
const STRANGER_URL = `etcds://localhost:2379?ca=${CLIENT}/ca.crt`;
const URL_OPTION = `--url '${STRANGER_URL}&cert=${CLIENT}/tls.crt&key=${CLIENT}/tls.key'`;

export async function runCommands(context: Context): Promise<Record<string, boolean>> {
  const machine = new Machine(context, { 2379: await freePort(), 9090: await freePort() });
  const image = buildImage(machine);
  machine.run(`${resolve('deploy/certificates.sh')} /etc/holdfast holdfast`);
  const takeLock = () =>
    Number(machine.run(`holdfast run a ${URL_OPTION} -- printenv HOLDFAST_TOKEN`));

  const container = await machine.serve(image.command, image.env);
  machine.run(`holdfast kv put greeting hello ${URL_OPTION}`);
  machine.run('mkdir /var/lib/holdfast-backup');
  machine.run(readExecStart('holdfast-backup', CLIENT));
  const tokenAfterBackup = takeLock();
  const probes = await Promise.all(
    findAll('deploy/kubernetes/server.yaml', /path: (\/\w+)/g).map((path) => machine.probe(path)),
  );
  const results = {
    'the probes answer': probes.length === 3 && probes.every(({ ok }) => ok),
    'the library finds its optional peers': machine.succeeds(
      `cd /opt/holdfast/lib/node_modules/holdfast && node -r prom-client -r @holdfast/byzantine -e ''`,
    ),
    'the health check passes': machine.succeeds(image.healthCheck),
    'a client without a certificate is refused': !machine.succeeds(
      `holdfast kv get greeting --url '${STRANGER_URL}'`,
    ),
    'the metrics have the version': (await (await machine.probe('/metrics')).text()).includes(
      `holdfast_build_info{version="${VERSION}"} 1`,
    ),
    'the log has the version': (await container.stop()).includes(`"version":"${VERSION}"`),
    'then the health check fails': !machine.succeeds(image.healthCheck),
  };

  machine.run(
    'rm -r /var/lib/holdfast/store && holdfast store restore /var/lib/holdfast-backup/*.backup /var/lib/holdfast/store',
  );
  await machine.serve(readExecStart('holdfast', '/etc/holdfast/server'));
  return {
    ...results,
    'the unit serves the restored backup':
      machine.run(`holdfast kv get greeting ${URL_OPTION}`) === 'hello',
    'tokens have risen': takeLock() > tokenAfterBackup,
  };
}

function findAll(file: string, pattern: RegExp): string[] {
  return [...readFileSync(file, 'utf8').replaceAll('\\\n', '').matchAll(pattern)].map(
    (found) => found[1]!,
  );
}

function buildImage(machine: Machine) {
  const argumentsOf = (word: string) =>
    findAll('deploy/Dockerfile', new RegExp(`^${word} (.*)`, 'gm'));
  for (const line of findAll('deploy/Dockerfile', /^((?:RUN|COPY) .*)/gm)) {
    const [word, ...args] = line.split(' ');
    if (word === 'RUN') machine.run(args.join(' '));
    // The second stage has nothing else of the first.
    else if (args[0] === '--from=build') machine.run('rm -rf ./*');
    else {
      const paths = args[0] === '.' ? findAll('.dockerignore', /^!(.*)/gm) : args.slice(0, -1);
      for (const path of paths) cpSync(path, join(machine.cwd, path), { recursive: true });
    }
  }
  return {
    env: argumentsOf('ENV')
      .map((one) => one.replace(/=(.*)/, '="$1"'))
      .join(' '),
    command: argumentsOf('(?:ENTRYPOINT|CMD)')
      .flatMap((words) => JSON.parse(words))
      .join(' '),
    healthCheck: argumentsOf('HEALTHCHECK CMD')[0]!,
  };
}

function readExecStart(unit: string, credentials: string): string {
  const specifiers: Record<string, string> = {
    '%S': '/var/lib',
    '%d': credentials,
    '%%': '%',
    $$: '$',
  };
  const [command] = findAll(`deploy/systemd/${unit}.service`, /^ExecStart=(.*)/gm);
  return command!.replace(/%.|\$\$/g, (found) => specifiers[found]!);
}

class Machine {
  readonly cwd: string;
  readonly #context: Context;
  readonly #ports: Record<string, number>;
  readonly #env: NodeJS.ProcessEnv;

  constructor(context: Context, ports: Record<string, number>) {
    this.#context = context;
    this.#ports = ports;
    this.#env = {
      ...process.env,
      PATH: `${this.#relocate('/opt/holdfast/bin')}:${process.env.PATH}`,
    };
    this.cwd = join(context.scratch, 'build');
    mkdirSync(this.cwd);
  }

  run(command: string): string {
    this.#context.log(command);
    return execSync(this.#relocate(command), {
      cwd: this.cwd,
      env: this.#env,
      encoding: 'utf8',
      stdio: 'pipe',
      timeout: 300_000,
    }).trim();
  }

  succeeds(command: string): boolean {
    return this.run(`${command} >&2; echo $?`) === '0';
  }

  probe(path: string): Promise<Response> {
    return fetch(this.#relocate(`http://127.0.0.1:9090${path}`));
  }

  /** `stop` resolves with the log. */
  async serve(command: string, variables = ''): Promise<{ stop(): Promise<string> }> {
    const child = spawn('sh', ['-c', this.#relocate(`exec env ${variables} ${command}`)], {
      env: this.#env,
    });
    const [ended, log] = [once(child, 'close'), child.stderr.toArray()];
    const stop = async (): Promise<string> => {
      child.kill();
      await ended;
      return (await log).join('');
    };
    this.#context.cleanup(stop);
    await eventually(
      () =>
        this.probe('/readyz').then(
          ({ ok }) => ok,
          () => false,
        ),
      'the server',
    );
    return { stop };
  }

  #relocate(text: string): string {
    return text
      .replace(/\/(opt|etc|var\/lib)\/holdfast/g, `${this.#context.scratch}$&`)
      .replaceAll('0.0.0.0', '127.0.0.1')
      .replace(/(?<=:)(2379|9090)\b/g, (port) => String(this.#ports[port]));
  }
}
