import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { PresageError } from '../../../protocol/core/errors.ts';
import { type Problem, printProblem, problem } from '../../../protocol/core/problems.ts';
import type { Route } from '../../../protocol/sites/origins.ts';
import type { Config } from '../../config/config.ts';
import { decodeWritten } from '../../config/written-text.ts';

const SECRET_BYTES_MAX = 16 * 1024;
/** The content of a file for each kind of secret, and how messages describe it. */
const FORMS = {
  s3: [/^[!-9;-~]+:[!-9;-~]+(?::[!-~]+)?$/, 'ACCESS_KEY:SECRET_KEY'],
  registry: [/^[^:\r\n]+:[^\r\n]+$/, 'USER:PASSWORD'],
  proxy: [/^[^:\r\n]+:[^\r\n]*$/, 'USER:PASSWORD'],
  header: [/^[!-~][ -~]*$/, 'the value of the header'],
  acme: [/^[!-~]+:[\w+/-]+={0,2}$/, 'KEY_ID:HMAC_KEY'],
} as const;

/** The name of a secret, and the form that its value must have. */
export interface SecretName {
  readonly kind: keyof typeof FORMS;
  readonly secret: string;
}

/** systemd names the directory with the credentials of a service in this variable. */
export const secretsDirectory = ({ secrets }: Config): string | undefined =>
  secrets.directory ?? (process.env.CREDENTIALS_DIRECTORY || undefined);

/** Fails a request because of a problem with a secret. */
class SecretError extends PresageError {
  readonly problem: Problem;

  constructor(cause: Problem) {
    super('ORIGIN_SECRET', printProblem(cause), { proxyStatus: 'proxy_configuration_error' });
    this.problem = cause;
  }
}

/** The credentials for origins, each in a file of one directory. No message contains a value. */
export class Secrets {
  readonly #directory: string | undefined;
  /** Files that could not be read have no entry, so that they take effect as soon as they appear. */
  readonly #values = new Map<string, string>();
  /** Why an origin has last refused a secret. */
  readonly #refusals = new Map<string, Problem>();

  constructor(directory: string | undefined) {
    this.#directory = directory;
  }

  /** Reads each file again before its next use. */
  reload(): void {
    this.#values.clear();
    this.#refusals.clear();
  }

  /** Throws `ORIGIN_SECRET`. */
  valueOf({ kind, secret }: SecretName): string {
    const value = this.#values.get(secret) ?? this.#read({ kind, secret });
    const [form, description] = FORMS[kind];
    if (!form.test(value)) throw unusable(secret, 'is malformed', `write one line with ${description}`);
    this.#values.set(secret, value);
    return value;
  }

  /** Reads the file of a secret again, and returns whether it has a usable value other than `used`. */
  isRenewed({ kind, secret }: SecretName, used: string): boolean {
    try {
      const value = this.#read({ kind, secret });
      if (FORMS[kind][0].test(value)) this.#values.set(secret, value);
    } catch {
      // The file is being replaced, and the old value may still be good.
    }
    return this.#values.get(secret) !== used;
  }

  /** Records that an origin has refused a secret, and returns the error. `reason` must not quote the response. */
  refused(secret: string, reason: string, remedy = this.#howToCorrect()): PresageError {
    const what = `the origin refuses the secret "${secret}" (${reason})`;
    const refusal = problem('SECRET_REFUSED', what, remedy, secret);
    this.#refusals.set(secret, refusal);
    return new SecretError(refusal);
  }

  refusedByProxy(secret: string): void {
    const what = `the proxy refuses the secret "${secret}"`;
    this.#refusals.set(secret, problem('SECRET_REFUSED', what, this.#howToCorrect(), secret));
  }

  /** systemd copies credentials when the service starts, and never again. */
  #howToCorrect(): string {
    return this.#directory === process.env.CREDENTIALS_DIRECTORY
      ? 'correct the file of LoadCredential=, and restart the service'
      : 'correct its file, and send SIGHUP';
  }

  accepted(secret: string): void {
    this.#refusals.delete(secret);
  }

  /** Returns what is wrong with the secrets of these routes, and with that of the proxy. */
  problemsOf(routes: readonly Route[], ofProxy?: string): Problem[] {
    const problems = routes.flatMap(({ originAuth: { kind, secret } = {} }) =>
      kind && secret ? (this.#problemOf({ kind, secret }) ?? []) : [],
    );
    const proxied = ofProxy === undefined ? undefined : this.#problemOf({ kind: 'proxy', secret: ofProxy });
    if (proxied) problems.push(proxied);
    return [...new Map(problems.map((one) => [printProblem(one), one])).values()];
  }

  #problemOf(name: SecretName): Problem | undefined {
    try {
      this.valueOf(name);
      return this.#refusals.get(name.secret);
    } catch (error) {
      if (error instanceof SecretError) return error.problem;
      throw error;
    }
  }

  #read({ kind, secret }: SecretName): string {
    // Do not repeat a value of proxy.secret that names no file, because it may be the password itself.
    const missing = (remedy: string, ofProxy = remedy) =>
      kind === 'proxy'
        ? new SecretError(
            problem('SECRET_UNUSABLE', 'the file of proxy.secret is missing', ofProxy, 'proxy.secret'),
          )
        : unusable(secret, 'is missing', remedy);
    if (this.#directory === undefined) throw missing('set secrets.directory to the directory with its file');
    const file = join(this.#directory, secret);
    try {
      const stats = statSync(file);
      // Reading a pipe would block the whole daemon.
      return stats.isFile() && stats.size <= SECRET_BYTES_MAX ? decodeWritten(readFileSync(file)).trim() : '';
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === undefined) throw unusable(secret, 'is not plain UTF-8', `${file}: ${message}`);
      throw code === 'ENOENT'
        ? missing(
            `write it to ${file}`,
            `write USER:PASSWORD to a file in ${this.#directory}, and set proxy.secret to its name`,
          )
        : unusable(secret, `cannot be read (${code})`, `let the daemon's user read ${file}`);
    }
  }
}

const unusable = (secret: string, state: string, remedy: string): SecretError =>
  new SecretError(problem('SECRET_UNUSABLE', `the secret "${secret}" ${state}`, remedy, secret));
