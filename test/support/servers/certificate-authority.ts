import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A small certificate authority that issues and revokes certificates with openssl. */
export class Authority {
  readonly directory = mkdtempSync(join(tmpdir(), 'holdfast-ca-'));
  #issued = 0;

  constructor(name = 'test authority') {
    this.#openssl([
      ...['req', '-x509', ...KEY, '-keyout', 'ca.key', '-out', 'ca.pem', '-days', '2'],
      ...['-subj', `/CN=${name}`],
    ]);
    writeFileSync(join(this.directory, 'index.txt'), '');
    writeFileSync(join(this.directory, 'crlnumber'), '01\n');
    const config = '[ca]\ndefault_ca=d\n[d]\ndatabase=index.txt\ncrlnumber=crlnumber\n';
    const rest = 'default_md=sha256\ndefault_crl_days=2\ncertificate=ca.pem\nprivate_key=ca.key\n';
    writeFileSync(join(this.directory, 'ca.cnf'), config + rest);
  }

  get ca(): string {
    return this.read('ca.pem');
  }

  issue(subject: string, names = 'DNS:localhost,IP:127.0.0.1'): { cert: string; key: string } {
    const name = `c${++this.#issued}`;
    this.#openssl([
      'req',
      ...KEY,
      '-keyout',
      `${name}.key`,
      '-out',
      `${name}.csr`,
      '-subj',
      subject,
    ]);
    writeFileSync(join(this.directory, `${name}.ext`), `subjectAltName=${names}\n`);
    this.#openssl([
      ...['x509', '-req', '-in', `${name}.csr`, '-CA', 'ca.pem', '-CAkey', 'ca.key', '-days', '2'],
      ...['-set_serial', String(1_000 + this.#issued), '-extfile', `${name}.ext`],
      ...['-out', `${name}.pem`],
    ]);
    return { cert: this.read(`${name}.pem`), key: this.read(`${name}.key`) };
  }

  /**
   * Revokes `cert` if it's given, and returns the revocation list. `period` sets when the list is
   * valid, as two timestamps like `20260101000000Z`.
   */
  revoke(cert: string | undefined, period?: readonly [string, string]): string {
    const config = ['ca', '-config', 'ca.cnf'];
    if (cert !== undefined) {
      writeFileSync(join(this.directory, 'revoked.pem'), cert);
      this.#openssl([...config, '-revoke', 'revoked.pem']);
    }
    const times = period ? ['-crl_lastupdate', period[0], '-crl_nextupdate', period[1]] : [];
    this.#openssl([...config, '-gencrl', '-out', 'list.crl', ...times]);
    this.#openssl(['crl', '-in', 'list.crl', '-outform', 'DER', '-out', 'list.der']);
    return this.read('list.crl');
  }

  read(name: string): string {
    return readFileSync(join(this.directory, name), 'utf8');
  }

  #openssl(args: readonly string[]): void {
    const made = spawnSync('openssl', args, { cwd: this.directory, encoding: 'utf8' });
    if (made.status !== 0) throw new Error(`openssl ${args[0]} failed: ${made.stderr}`);
  }
}

const KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];
