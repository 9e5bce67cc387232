import { hash } from 'node:crypto';
import { existsSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { refusal, run, succeeds, type Undo } from './system.ts';

// The .deb brings a unit. After any other installation, `--service` writes one. That ends with the hash of its text, so
// a later release can tell whether the operator has edited it.

export const UNIT = 'presage.service';
const WRITTEN = `/etc/systemd/system/${UNIT}`;
const PACKAGED = `/lib/systemd/system/${UNIT}`;
const SEAL = '# `presage start --service` replaces this file while the text above has the SHA-256 ';
/** SHA-256 of the unit that release 0.5.0 wrote without a seal, before it entered the path of the program. */
const UNSEALED = 'e2fb570af119236984ef60b21bf4f17b15ddc73cc0a0499b73d9e6f416463472';

/** Returns the text of a unit that runs `command`. */
export function unitFor(template: string, command: readonly string[]): string {
  // systemd expands % and $, also in quotes.
  const words = command.map((path) => JSON.stringify(path).replace(/[%$]/g, '$&$&'));
  const text = template.replace('ExecStart=presage', () => `ExecStart=${words.join(' ')}`);
  return `${text}${SEAL}${hash('sha256', text)}\n`;
}

export function isEdited(unit: string): boolean {
  const [text = '', seal] = unit.split(SEAL);
  if (seal !== undefined) return seal.trim() !== hash('sha256', text);
  return hash('sha256', text.replace(/^ExecStart="[^"]+" "[^"]+"/m, 'ExecStart=presage')) !== UNSEALED;
}

/** Gives systemd the unit of this release, unless the operator has one. Returns warnings. */
export function installUnit(undo: Undo[]): string[] {
  const source = createRequire(import.meta.url).resolve(`presage/node/examples/systemd/${UNIT}`);
  const template = readFileSync(source, 'utf8');
  const before = existsSync(WRITTEN) ? readFileSync(WRITTEN, 'utf8') : undefined;
  if (before === template || (before === undefined && succeeds('systemctl', 'cat', UNIT))) return [];
  if (before !== undefined && isEdited(before))
    return [`${WRITTEN} was edited, so it stays. Compare it with the unit of this release, ${source}`];
  const command = [process.execPath, realpathSync(process.argv[1] ?? '')];
  const hidden = command.find((path) => /^\/(?:home|root|tmp)\//.test(path));
  if (hidden && before !== undefined) return [`${WRITTEN} stays, because a service cannot read ${hidden}`];
  if (hidden)
    throw refusal(`a service cannot read ${hidden}`, 'Install the .deb, or unpack the tarball in /opt.');
  undo.push(() => replaceUnit(before));
  // The unit of an earlier tarball would hide that of the .deb.
  replaceUnit(existsSync(PACKAGED) ? undefined : unitFor(template, command));
  return [];
}

function replaceUnit(text: string | undefined): void {
  if (text === undefined) rmSync(WRITTEN, { force: true });
  else writeFileSync(WRITTEN, text);
  run('systemctl', 'daemon-reload');
}
