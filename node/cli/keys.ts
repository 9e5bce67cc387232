import type { Command } from 'commander';
import { prefetchesFromOrigin } from '../../protocol/cluster/charter/charter.ts';
import { openCharter } from '../../protocol/cluster/charter/document.ts';
import { inspectCertificate } from '../../protocol/cluster/membership/certificate.ts';
import { verifyFounders } from '../../protocol/cluster/membership/founders.ts';
import { genesisOf } from '../../protocol/cluster/membership/genesis.ts';
import { verifyMembers } from '../../protocol/cluster/membership/members.ts';
import { popIdOf, rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { verifyRevocations } from '../../protocol/cluster/membership/revocation.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { delegationIn } from '../cluster/charter-keys.ts';
import { clusterIn, decodeCertificateFile, fromPem, readPrivateKey, readText } from '../cluster/files.ts';
import {
  createCharter,
  createFounders,
  createOperator,
  createPop,
  issuedCertificates,
  openOperator,
  readCluster,
  regionWarnings,
} from '../cluster/issue.ts';
import { readToml } from '../config/toml.ts';
import { printKey } from '../dns/records/key.ts';
import { keyOfText } from '../dns/records/name.ts';
import { obtainZoneKey } from '../dns/zones/keys.ts';
import { type CommandIo, jsonText } from '../platform/terminal.ts';
import { approveCommand } from './approve.ts';
import {
  type CertificateOptions,
  changesOf,
  fieldsOf,
  printCertificate,
  withCertificate,
} from './certificate-options.ts';
import { findReaders } from './charter-readers.ts';
import { type DaemonOptions, dataDirOf, integer } from './daemon-options.ts';
import { delegateCommand } from './delegate.ts';
import { keysInviteCommand } from './keys-invite.ts';
import type { Common, Print } from './keys-output.ts';
import { membersCommand, replaceCommand, retireCommand, retireDisplaced } from './members.ts';
import { operatorDirectory } from './operator-directory.ts';
import { recoverCommand } from './recover.ts';
import { renewCommand } from './renew.ts';
import { revokeCommand } from './revoke.ts';
import { type ViaOptions, withVia } from './via.ts';

/** Adds the subcommands of `keys`. They run on the operator's machine, because the operator's key belongs on no PoP. */
export function keysCommand(keys: Command, io: CommandIo): void {
  keys.description(
    'Manage the keys and signed documents of a cluster. Run `cluster` and `charter` once, and `invite` for the ' +
      'PoPs. To copy files by hand instead, use `pop` and `founders`. All five can be repeated. ' +
      'Keep the directory with operator.key off all PoPs.',
  );
  const print: Print = ({ json }, result, text, warnings) => {
    for (const warning of warnings ?? []) io.stderr.write(`warning: ${warning}\n`);
    if (!json && 'changed' in result && !result.changed)
      io.stderr.write('It exists already; nothing was changed.\n');
    io.stdout.write(json ? `${jsonText({ ...result, ...(warnings && { warnings }) })}\n` : `${text}\n`);
  };
  const add = (name: string, summary: string, directory = operatorDirectory(io.cwd, '.')) =>
    keys
      .command(name)
      .summary(summary)
      .description(`${summary}.`)
      .option('--dir <DIR>', "Operator's directory", directory)
      .option('--json', 'Print the result as JSON');
  clusterCommand(add('cluster', "Create a cluster and its operator's key", '.'), print);
  keysInviteCommand(add('invite', 'Create tokens with which machines join'), io);
  approveCommand(add('approve', 'Answer or list requests to join'), io);
  renewCommand(add('renew', 'Renew the certificates of PoPs'), print);
  popCommand(add('pop', "Create a PoP's key and certificate, to copy by hand"), print);
  charterCommand(add('charter', 'Sign a charter written in TOML'), print, io);
  delegateCommand(add('delegate', 'Create a key that may only sign charters, for CI'), io);
  foundersCommand(add('founders', 'Sign the list of the first members'), print, io);
  replaceCommand(add('replace', 'Give a PoP a new key, and retire the old one'), print);
  retireCommand(add('retire', 'Remove PoPs for good, without distrusting them'), print);
  membersCommand(add('members', 'Restore a lost quorum'), print);
  recoverCommand(add('recover', 'Replace a lost operator.key, and keep the caches', '.'), print);
  zoneCommand(add('zone', 'Create or print the DNSSEC key of a zone', '.'), print);
  revokeCommand(add('revoke', 'Revoke the identities of PoPs permanently'), print);
  add('show', 'Show the content of a key or signed document')
    .argument('<FILE>', 'Key, certificate, charter, founders, members, revocations or cluster')
    .action(async (file: string, options: Common) => {
      const shown = await show(file, options.dir);
      print(options, shown, JSON.stringify(shown, undefined, 2));
    });
}

function clusterCommand(command: Command, print: Print): void {
  command
    .requiredOption('--name <NAME>', 'Name of the cluster')
    .option(
      '--generation <N>',
      'Generation; use a higher one to create the cluster again',
      integer(1, 0xffff_ffff),
      1,
    )
    .option('--force', 'Overwrite existing files')
    .action(async (options: Common & { name: string; generation: number }) => {
      const { genesis, directory, changed } = await createOperator({ ...options, directory: options.dir });
      print(options, { genesis, directory, changed }, `cluster ${genesis}`);
    });
}

function charterCommand(command: Command, print: Print, io: CommandIo): void {
  command
    .argument('<FILE>', 'Charter')
    .option('--out <FILE>', 'File for the signed charter [DIR/charter.pem]')
    .option('--force', 'Overwrite a signed charter of the same or a newer version')
    .option(
      '--config <FILE>',
      'Configuration file of a PoP on this machine, to ask which PoPs can read the charter',
    )
    .option('--data-dir <DIR>', 'Data directory of that PoP')
    .action(async (file: string, options: Common & DaemonOptions & { out?: string }) => {
      const operator = await openOperator(options.dir);
      const toml = readToml(file, 'CHARTER_INVALID');
      const made = await createCharter(operator, toml.text, { ...options, file, path: options.out });
      const readers = await findReaders(made, operator.cluster.name, () => dataDirOf(options, io));
      // A cluster without PoPs has none of an earlier release.
      const isNew = made.version === 1 && (await issuedCertificates(operator)).length === 0;
      const warnings = [...made.warnings, ...(isNew ? [] : readers.warnings)];
      print(options, { ...made, ...readers }, `${made.path}: version ${made.version}`, warnings);
    });
}

function foundersCommand(command: Command, print: Print, io: CommandIo): void {
  command
    .description('Sign the list of the first members. It must be the same on all PoPs and must never change.')
    .argument('[CERT...]', "Certificate files [all in the operator's directory]")
    .option('--out <FILE>', 'File for the signed list [DIR/founders.pem]')
    .option('--force', 'Overwrite an existing list, although founders must never change')
    .action(async (files: string[], options: Common & { out?: string }) => {
      const operator = await openOperator(options.dir);
      const made = await createFounders(operator, files, { ...options, path: options.out });
      if (made.warning !== undefined) io.stderr.write(`${made.warning}\n`);
      print(options, made, `${made.path}: ${made.founders.join(', ')}`);
    });
}

function popCommand(command: Command, print: Print): void {
  withVia(withCertificate(command.requiredOption('--name <NAME>', 'Name of the PoP, unique in the cluster')))
    .option('--key <FILE>', 'Existing key, instead of a new one')
    .option('--out <DIR>', "Directory for the files [the operator's directory]")
    .option('--force', 'Overwrite existing files, and retire another key that has the name')
    .action(
      async (
        options: Common & ViaOptions & CertificateOptions & { name: string; key?: string; out?: string },
      ) => {
        const operator = await openOperator(options.dir);
        const made = await createPop(
          operator,
          { name: options.name, ...fieldsOf(options) },
          { now: Date.now(), force: options.force ?? false, keyPath: options.key, directory: options.out },
        );
        const displaced = made.displaced ? [made.displaced] : [];
        const reform = await retireDisplaced(operator, displaced, [made.certificatePath], options);
        const text = `${printCertificate(made)}\nkey          ${made.keyPath}\ncertificate  ${made.certificatePath}`;
        print(
          options,
          {
            pop: made.pop,
            key: made.keyPath,
            certificate: made.certificatePath,
            changed: made.changed,
            changes: changesOf(made),
            ...reform?.result,
          },
          reform ? `${text}\n\n${reform.text}` : text,
          [...(await regionWarnings(operator, made.certificate.region)), ...(reform?.warnings ?? [])],
        );
      },
    );
}

/** Prints the key of a zone and its records for the parent zone. Creates the key if it does not exist. */
function zoneCommand(command: Command, print: Print): void {
  command
    .argument('<ZONE>', 'Zone, such as cdn.example.net')
    .option('--standby', 'Use the standby key, which is published before a key change and signs nothing yet')
    .action(async (zone: string, options: Common & { standby?: boolean }) => {
      const name = `${zone.toLowerCase().replace(/\.$/, '')}.`;
      const { key, path, made } = await obtainZoneKey(options.dir, zone, options.standby ?? false);
      const records = printKey(name, keyOfText(name), key);
      const head = `${path}${made ? ', created now' : ''}: key ${key.tag}, for dns.dnssec on all PoPs`;
      print(
        options,
        { zone: name, path, made, tag: key.tag, ...records },
        `${head}\n\nfor the parent zone:\n${records.ds}\n\n${records.dnskey}`,
      );
    });
}

/** Returns the verified content of a file, without site secrets and private keys. */
async function show(path: string, directory: string): Promise<Record<string, unknown>> {
  const text = await readText(path, 'the file');
  const label = /-----BEGIN (PRESAGE )?([A-Z ]+)-----/.exec(text)?.[2];
  if (text.includes('PRESAGE DELEGATION')) {
    const { cluster, name, key, expiry } = delegationIn(text, path);
    return { kind: 'charter key', cluster: cluster.name, name, key, expiry: new Date(expiry).toISOString() };
  }
  switch (label) {
    case 'PRIVATE KEY': {
      const key = await readPrivateKey(path, 'the key');
      return { kind: 'private key', pop: popIdOf(key), publicKey: rawPublicKey(key).toHex() };
    }
    case 'CLUSTER': {
      const { cluster, genesis } = clusterIn(text, path);
      return { kind: 'cluster', ...cluster, operatorKey: cluster.operatorKey.toHex(), genesis };
    }
    case 'CERTIFICATE': {
      const { cluster, certificate } = decodeCertificateFile(text, path);
      const fields = inspectCertificate(certificate, cluster.operatorKey, genesisOf(cluster));
      const day = (ms: number) => new Date(ms).toISOString();
      return {
        kind: 'certificate',
        cluster: cluster.name,
        ...fields,
        notBefore: day(fields.notBefore),
        expiry: day(fields.expiry),
        expired: fields.expiry <= Date.now(),
      };
    }
    case 'CHARTER': {
      const { cluster, genesis } = await readCluster(directory);
      const { charter, terms } = openCharter(fromPem('CHARTER', text, path), cluster.operatorKey, genesis);
      const sites = charter.sites.map(({ secret: _, accessKeys, ...site }) => ({
        ...site,
        prefetch: site.prefetch !== false,
        prefetchFromOrigin: prefetchesFromOrigin(site, undefined),
        ...(accessKeys && { accessKeys: accessKeys.map(({ id }) => id) }),
      }));
      return { kind: 'charter', ...charter, hash: terms.hash, sites };
    }
    case 'FOUNDERS': {
      const { cluster, genesis } = await readCluster(directory);
      const founders = verifyFounders(fromPem('FOUNDERS', text, path), cluster.operatorKey, genesis);
      const shown = founders.map(({ certificate: { pop, name, region } }) => ({ pop, name, region }));
      return { kind: 'founders', cluster: cluster.name, founders: shown };
    }
    case 'MEMBERS': {
      const { cluster, genesis } = await readCluster(directory);
      const list = verifyMembers(fromPem('MEMBERS', text, path), cluster.operatorKey, genesis);
      const members = list.members.map(({ certificate: { pop, name, region } }) => ({ pop, name, region }));
      return { kind: 'members', generation: list.generation.number, members, retired: list.retired };
    }
    case 'REVOCATIONS': {
      const { cluster, genesis } = await readCluster(directory);
      const list = verifyRevocations(fromPem('REVOCATIONS', text, path), cluster.operatorKey, genesis);
      return { kind: 'revocations', ...list };
    }
    default:
      throw new PresageError('CONFIG_INVALID', `${path}: not a file of \`presage keys\``);
  }
}
