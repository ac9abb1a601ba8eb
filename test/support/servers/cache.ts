/** Starts real HTTP caches in front of an origin: Varnish, and nginx with its proxy cache. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

export interface HttpServer extends Daemon {
  readonly url: string;
}

/** Starts nginx in the foreground. `http` returns the body of its http block. */
export async function startNginx(
  http: (place: { readonly port: number; readonly directory: string }) => string,
): Promise<HttpServer> {
  const directory = freshDirectory('nginx');
  const port = await freePort();
  const config = join(directory, 'nginx.conf');
  writeFileSync(
    config,
    [
      'daemon off;',
      // Run as a single process, so that killing its PID stops nginx, and it's allowed to remove
      // cache files.
      'master_process off;',
      `pid ${directory}/nginx.pid;`,
      `error_log ${directory}/error.log warn;`,
      'events { worker_connections 256; }',
      'http {',
      'access_log off;',
      ...['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
        (name) => `${name}_temp_path ${directory}/${name};`,
      ),
      http({ port, directory }),
      '}',
      '',
    ].join('\n'),
  );
  const daemon = await startDaemon({
    command: 'nginx',
    args: ['-c', config, '-e', join(directory, 'error.log'), '-p', directory],
    port,
    directory,
  });
  return { ...daemon, url: `http://127.0.0.1:${port}` };
}

export async function startVarnish(vcl: string): Promise<HttpServer> {
  const directory = freshDirectory('varnish');
  const port = await freePort();
  const config = join(directory, 'default.vcl');
  writeFileSync(config, vcl);
  const daemon = await startDaemon({
    command: 'varnishd',
    args: [
      // Without a jail, varnishd doesn't switch users, so it doesn't need a service account.
      ...['-F', '-j', 'none', '-n', join(directory, 'work'), '-f', config],
      ...['-a', `127.0.0.1:${port}`, '-T', 'none', '-s', 'malloc,32m'],
      ...['-p', 'default_grace=0', '-p', 'default_keep=0'],
      // Compile the VCL without optimization, which would otherwise take most of the startup time.
      ...['-p', 'cc_command=exec cc -w -pthread -fpic -shared -o %o %s'],
    ],
    port,
    directory,
    ready: async () => existsSync(join(directory, 'work')) && (await responds(port)),
  });
  return { ...daemon, url: `http://127.0.0.1:${port}` };
}

async function responds(port: number): Promise<boolean> {
  const response = await fetch(`http://127.0.0.1:${port}/holdfast-ready`);
  await response.arrayBuffer();
  return true;
}
