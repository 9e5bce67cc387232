import { randomBytes } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import type { Command } from 'commander';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { BOOTSTRAP_MAX } from '../../protocol/cluster/joining/invitation.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { isRegionId, type RegionId } from '../../protocol/core/ids.ts';
import {
  checkPopName,
  fieldsIn,
  issuedCertificates,
  type OperatorFiles,
  openOperator,
  type PopFields,
  SOURCE_FILE,
} from '../cluster/issue.ts';
import { ownRegionOf } from '../cluster/standalone-export.ts';
import { endpointOf } from '../config/transfer.ts';
import { isLoopback } from '../config/units.ts';
import { approveInAdvance } from '../p2p/joining/advance-approval.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { openLink } from '../p2p/operator/connect.ts';
import type { FoundPop } from '../p2p/operator/survey.ts';
import { systemClock } from '../platform/clock.ts';
import { type CommandIo, jsonText, keepOutputPrivate, printable } from '../platform/terminal.ts';
import { findBase } from './apply/base.ts';
import { ClusterTarget } from './apply/cluster.ts';
import { runChange } from './apply/run.ts';
import { saveCharter } from './apply/signer.ts';
import { type CertificateOptions, fieldsOf, withCertificate } from './certificate-options.ts';
import { type DaemonOptions, dataDirOf, withLocalDaemon } from './daemon-options.ts';
import { foundIfAlone } from './founding.ts';
import { glueWarnings } from './glue.ts';
import { sourceAddress } from './join.ts';
import { parsePop } from './keys-invite.ts';
import { retireDisplaced } from './members.ts';
import { operatorDirectory } from './operator-directory.ts';
import { type ViaOptions, withVia } from './via.ts';

/** Longest wait for a `presage apply` to end, ms. */
const WAIT_MS = 120_000;

interface InviteOptions extends CertificateOptions, DaemonOptions, ViaOptions {
  readonly dir: string;
  readonly replace?: boolean;
}

type Report = (line: string) => void;

/** Defines `presage invite`. */
export function inviteCommand(command: Command, io: CommandIo): void {
  command
    .description(
      'Print the token with which a further machine joins: `presage start --service --join -`. The first time, run this beside ' +
        'your standalone PoP. It founds a cluster in --dir, restarts once, and keeps its sites, cache and certificates. ' +
        'A new region is added to the charter; without one, the PoP gets its own. The token is as secret as the key of the PoP.',
    )
    .argument('<POP>', 'NAME[:REGION]@IP[,IP...], such as nyc1@192.0.2.11', parsePop)
    .option(
      '--replace',
      'Retire the PoP that has this name, such as a dead machine. What no option sets stays the same',
    )
    .option('--dir <DIR>', "Operator's directory", operatorDirectory(io.cwd, 'operator'));
  withLocalDaemon(withVia(withCertificate(command))).action(
    async (pop: PopFields, options: InviteOptions) => {
      const report: Report = (line) => void io.stderr.write(`${printable(line)}\n`);
      const fields = { ...fieldsOf(options), ...pop };
      const addresses = [...(fields.addressesV4 ?? []), ...(fields.addressesV6 ?? [])];
      if (addresses.length === 0 && !options.replace)
        command.error(`error: name the address for clients, as in ${pop.name}@192.0.2.11`);
      if (fields.region !== undefined && !isRegionId(fields.region))
        command.error(
          `error: region ${fields.region}: expected at most 32 lower-case letters, digits and hyphens`,
        );
      checkPopName(pop.name);
      keepOutputPrivate(io);
      const directory = resolve(io.cwd, options.dir);
      const [address] = await sourceAddress(addresses.map(peerAddress));
      const founded =
        !options.replace &&
        (await foundIfAlone({ directory, dataDir: dataDirOf(options, io), address, report }));
      for (const { certificate, path } of await invite(
        await openOperator(directory),
        fields,
        options,
        report,
      )) {
        const token = (await readFile(path, 'utf8')).trim();
        io.stdout.write(`${options.json ? jsonText({ ...certificate, token, path, founded }) : token}\n`);
        report(
          `The token is also in ${path}. Keep it secret. On ${pop.name}, run \`sudo presage start --service --join -\`, and paste it.`,
        );
      }
    },
  );
}

/** Builds on what the cluster has now, however old the operator's directory is. */
async function invite(operator: OperatorFiles, fields: PopFields, options: InviteOptions, report: Report) {
  const { name } = fields;
  const link = await openLink(operator, options);
  const { active } = await findBase(link, operator).finally(() => link.close());
  await saveCharter(operator, active);
  const member = link.pops.find((pop) => pop.name === name)?.certificate;
  const earlier = member ?? (await issuedCertificates(operator)).find((one) => one.name === name);
  // The cluster no longer lists a revoked PoP, but its name is still taken.
  const old = earlier && link.revocations.has(earlier.pop) ? earlier : member;
  if (old && !options.replace) {
    const remedy = `Choose another name. To give this one to a new machine and retire the old ${name}, add --replace.`;
    throw new PresageError('CONFIG_INVALID', `${name} has joined already`, { remedy });
  }
  if (!earlier && options.replace) {
    const names = link.pops.map((pop) => pop.name).join(', ');
    throw new PresageError('CONFIG_INVALID', `--replace: no PoP is named ${name}; the cluster has ${names}`);
  }
  const region = (fields.region ?? earlier?.region ?? ownRegionOf(name)) as RegionId;
  if (!active.charter.regions.includes(region)) await addRegion(operator, region, options, report);
  const reform = old && (await retireDisplaced(operator, [old], [], options));
  for (const line of reform ? [...reform.text.split('\n'), ...reform.warnings] : []) report(line);
  const bootstrap = link.pops.filter((pop) => !pop.failure && pop.name !== name).flatMap(bootstrapOf);
  const wanted = { ...(old && fieldsIn(old)), ...fields, region };
  const { tokens } = await approveInAdvance(operator, [wanted], bootstrap.slice(0, BOOTSTRAP_MAX));
  for (const warning of await glueWarnings(operator, old, tokens[0]?.certificate))
    report(`warning: ${warning}`);
  return tokens;
}

/** Returns the address of a PoP that another machine is most likely to reach. */
function bootstrapOf({ addresses, certificate: { addressesV4, addressesV6 } }: FoundPop): string[] {
  const rank = (address: string) => {
    const endpoint = endpointOf(address);
    return isLoopback(endpoint) ? 2 : Number(![...addressesV4, ...addressesV6].includes(endpoint.host));
  };
  return addresses.toSorted((a, b) => rank(a) - rank(b)).slice(0, 1);
}

/** Adds a region to the active charter, and to the TOML in the operator's directory. No site changes. */
async function addRegion(
  operator: OperatorFiles,
  region: RegionId,
  options: ViaOptions,
  report: Report,
): Promise<void> {
  const source = async (active: Charter) => ({
    ...active,
    regions: [...new Set([...active.regions, region])],
  });
  const change = { run: randomBytes(8).toString('hex'), source, force: true };
  const { signal } = new AbortController();
  const ignore = () => undefined;
  const { version } = await runChange(
    new ClusterTarget(await openLink(operator, options), operator, change),
    {
      clock: systemClock,
      dryRun: false,
      force: true,
      canaryMs: undefined,
      wantsCanary: false,
      isUrgent: false,
      waitMs: WAIT_MS,
      requests: undefined,
      signal,
    },
    {
      waiting: () => report('Waiting for `presage apply` to end.'),
      planned: ignore,
      trying: ignore,
      tried: ignore,
    },
  );
  const path = join(operator.directory, SOURCE_FILE);
  const toml = await readFile(path, 'utf8').catch(() => '');
  // The first region is the default, so the new one comes last.
  const list = /^regions\s*=\s*\[[^\]#]*["'](?=[\s,]*\])/m.exec(toml)?.[0];
  if (list && !list.split(/["']/).includes(region))
    await writeFile(path, toml.replace(list, `${list}, "${region}"`));
  report(
    `Version ${version} of the charter adds the region ${region}${list ? `, as does ${path}.` : '. Add it to `regions` in your TOML, too.'}`,
  );
}
