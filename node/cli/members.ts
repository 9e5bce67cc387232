import { appendFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command } from 'commander';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import type { RetiredPop } from '../../protocol/cluster/membership/members.ts';
import { quorumOf } from '../../protocol/consensus/agreement/quorum.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { exists, MEMBERS_FILE, toPem } from '../cluster/files.ts';
import {
  createPop,
  FOUNDERS_FILE,
  fieldsIn,
  type OperatorFiles,
  openOperator,
  regionWarnings,
} from '../cluster/issue.ts';
import { type Reception, Reform, type SignedReform } from '../p2p/operator/reform.ts';
import {
  type CertificateOptions,
  fieldsOf,
  printCertificate,
  withCertificate,
} from './certificate-options.ts';
import { glueWarnings } from './glue.ts';
import type { Common, Print } from './keys-output.ts';
import { type ViaOptions, withVia } from './via.ts';

/** What a new list of members has done. */
export interface MemberChangeOutcome {
  readonly result: object;
  readonly text: string;
  readonly warnings: readonly string[];
}

/** Defines `presage keys members`. */
export function membersCommand(command: Command, print: Print): void {
  withVia(command)
    .description(
      'Restart consensus with the PoPs that run, so that the cluster decides again. Caches, purges and history ' +
        'stay. The other PoPs rejoin when they return; use `retire` or `replace` for those that never will.',
    )
    .argument('[NAME...]', 'Names or peer ids of the first members [all PoPs that reply]')
    .action(async (names: string[], options: Common & ViaOptions) => {
      const operator = await openOperator(options.dir);
      const { result, text, warnings } = await reforming(operator, options, async (reform) => {
        const chosen = names.length > 0 ? (await find(reform, names)).map(({ pop }) => pop) : undefined;
        return enact(reform, await reform.sign([], chosen));
      });
      print(options, result, text, warnings);
    });
}

/** Defines `presage keys retire`. */
export function retireCommand(command: Command, print: Print): void {
  withVia(command)
    .description(
      'Remove PoPs for good, dead or alive, and restart consensus without them. Purges no longer wait for them, ' +
        'and what they have fetched stays trusted. For a stolen PoP, use `revoke`.',
    )
    .argument('<NAME...>', 'Names or peer ids')
    .action(async (names: string[], options: Common & ViaOptions) => {
      const operator = await openOperator(options.dir);
      const { result, text, warnings } = await reforming(operator, options, async (reform) => {
        const before = (await reform.previous())?.retired ?? [];
        const leaving = await find(reform, names, before);
        const outcome = await enact(reform, await reform.sign(leaving));
        const glue = await Promise.all(leaving.map((one) => glueWarnings(operator, one)));
        return { ...outcome, warnings: [...outcome.warnings, ...glue.flat()] };
      });
      print(options, result, text, warnings);
    });
}

type ReplaceOptions = Common & ViaOptions & CertificateOptions & { key?: string; out?: string };

/** Defines `presage keys replace`. */
export function replaceCommand(command: Command, print: Print): void {
  withVia(withCertificate(command))
    .description(
      'Create a new key and certificate for a PoP, retire the old key, and restart consensus without it. ' +
        'All fields that no option sets stay the same.',
    )
    .argument('<NAME>', 'Name of the PoP')
    .option('--key <FILE>', 'Key of the new machine, instead of a new one')
    .option('--out <DIR>', "Directory for the files [the operator's directory]")
    .action(async (name: string, options: ReplaceOptions) => {
      const operator = await openOperator(options.dir);
      await reforming(operator, options, async (reform) => {
        const old = await find(reform, [name]);
        const previous = old.reduce((a, b) => (b.notBefore > a.notBefore ? b : a));
        const made = await createPop(
          operator,
          { ...fieldsIn(previous), ...fieldsOf(options) },
          { now: Date.now(), force: true, keyPath: options.key, directory: options.out },
        );
        const retiring = old.filter(({ pop }) => pop !== made.pop);
        const { result, text, warnings } = await succeed(reform, retiring, [made.certificatePath]);
        const files = `key          ${made.keyPath}\ncertificate  ${made.certificatePath}`;
        print(
          options,
          { pop: made.pop, key: made.keyPath, certificate: made.certificatePath, ...result },
          `${printCertificate({ ...made, previous })}\n${files}\n\n${text}\n` +
            `Start the new ${previous.name} with these files and an empty data directory. It joins by itself.`,
          [
            ...(await regionWarnings(operator, made.certificate.region)),
            ...(await glueWarnings(operator, previous, made.certificate)),
            ...warnings,
          ],
        );
      });
    });
}

/**
 * Retires the PoPs whose names `--force` has given to new keys. `files` are the new certificates. Does nothing if the
 * cluster has not been founded yet.
 */
export async function retireDisplaced(
  operator: OperatorFiles,
  displaced: readonly RetiredPop[],
  files: readonly string[],
  { via }: ViaOptions,
): Promise<MemberChangeOutcome | undefined> {
  const lists = await Promise.all(
    [FOUNDERS_FILE, MEMBERS_FILE].map((file) => exists(join(operator.directory, file))),
  );
  if (displaced.length === 0 || !lists.includes(true)) return undefined;
  const reform = await Reform.open(operator, { via, guess: false });
  return succeed(reform, displaced, files).finally(() => reform.close());
}

/** Changes nothing if the operator has named a PoP that does not reply. */
async function reforming<T>(
  operator: OperatorFiles,
  { via }: ViaOptions,
  work: (reform: Reform) => Promise<T>,
): Promise<T> {
  const reform = await Reform.open(operator, { via });
  if (via && reform.failure) throw reform.failure;
  return work(reform).finally(() => reform.close());
}

/** Adds the list to the new certificates, so that it reaches the cluster with the new PoPs if not before. */
async function succeed(reform: Reform, retiring: readonly RetiredPop[], files: readonly string[]) {
  const signed = await reform.sign(retiring);
  for (const file of files) await appendFile(file, toPem('MEMBERS', signed.list.signed));
  return enact(reform, signed, files.length > 0);
}

/** Returns the PoPs with these names or ids. One that is among `retired` is no error. Throws `CONFIG_INVALID`. */
async function find(
  reform: Reform,
  names: readonly string[],
  retired: readonly RetiredPop[] = [],
): Promise<Certificate[]> {
  const pops = (await reform.pops()).map(({ certificate }) => certificate);
  return names.flatMap((wanted) => {
    const matches = ({ pop, name }: RetiredPop) => name === wanted || pop === wanted;
    if (pops.some(matches) || retired.some(matches)) return pops.filter(matches);
    const known = [...new Set(pops.map(({ name }) => name))].join(', ') || 'none';
    throw new PresageError('CONFIG_INVALID', `no PoP is named ${wanted}; the cluster has ${known}`, {
      remedy: 'Use one of these names, or add a PoP with `presage keys pop`.',
    });
  });
}

/** Delivers a list, and describes what has happened. */
async function enact(
  reform: Reform,
  { list, path, retired }: SignedReform,
  isCarried = false,
): Promise<MemberChangeOutcome> {
  const reception = await reform.deliver(list);
  const { delivered, decided, failures } = reception;
  const members = list.members.map(({ certificate }) => certificate.name);
  const generation = list.generation.number;
  const lines = [
    `${path}: generation ${generation} starts with ${members.join(', ')}`,
    ...retired.map(({ name, pop }) => `Retired ${name} ${pop}.`),
    ...(delivered.length > 0 ? [`Delivered to ${delivered.join(', ')}.`] : []),
    verdictOf(reception, members.length, isCarried),
  ];
  return {
    result: { path, generation, members, retired, delivered, decided },
    text: lines.join('\n'),
    warnings: [...reform.warnings, ...failures.map((failure) => `not delivered to ${failure}`)],
  };
}

function verdictOf({ delivered, decided }: Reception, members: number, isCarried: boolean): string {
  if (decided) return 'The cluster decides.';
  const needs = `It needs ${quorumOf(members).quorum} of these members; to start with others, run \`presage keys members NAME...\`.`;
  if (delivered.length > 0) return `The cluster has not decided yet. ${needs}`;
  const way = isCarried
    ? 'The new certificate contains the list, which takes effect when that PoP starts.'
    : 'Repeat the command with --via, or copy the file beside the charter of one PoP and send it SIGHUP.';
  return `Not delivered. ${way}\n${needs}`;
}
