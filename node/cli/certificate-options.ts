import { type Command, InvalidArgumentError } from 'commander';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import { type PopFields, splitAddresses } from '../cluster/issue.ts';
import { parseRate, parseSize } from '../config/units.ts';
import { fields, instant } from '../platform/terminal.ts';
import { integer } from './daemon-options.ts';

export interface ServiceOptions {
  readonly region?: string;
  readonly address?: readonly string[];
  readonly http?: number;
  readonly https?: number;
  readonly dns?: number;
}

export interface CertificateOptions extends ServiceOptions {
  readonly storageCeiling?: number;
  readonly fillCeiling?: number;
  readonly days?: number;
}

/** Adapts a parser for commander, which then reports its errors as usage errors. */
const parsed =
  <T>(parse: (text: string) => T) =>
  (text: string): T => {
    try {
      return parse(text);
    } catch (error) {
      throw new InvalidArgumentError((error as Error).message);
    }
  };

/** Returns the parser of an option that may be repeated, or have several values with commas. */
export const several =
  (parse: (text: string) => string) =>
  (text: string, before: readonly string[] = []): string[] => [
    ...before,
    ...text.split(',').map(parsed(parse)),
  ];

/** Returns the parser of a number of units, which also converts other units. Rounds up, because 0 means no limit. */
const amount = (parse: (text: string) => number, unit: number) =>
  parsed((text) => (/^\d+$/.test(text) ? Number(text) : Math.ceil(parse(text) / unit)));

/** Adds the options that tell where a PoP serves clients. */
export function withService(command: Command): Command {
  const port = integer(0, 65_535);
  return command
    .option('--region <REGION>', 'Region in the charter')
    .option('--address <IP>', 'Address for clients, IPv4 or IPv6. May be repeated', several(String))
    .option('--http <PORT>', 'Port for HTTP; 0 for none [80 for a new PoP]', port)
    .option(
      '--https <PORT>',
      'Port for HTTPS; 0 for none [443 for a PoP that joins a charter with certificates, otherwise 0]',
      port,
    )
    .option('--dns <PORT>', 'Port for DNS; 0 for none [53 for a new PoP]', port);
}

/** Adds the options for all fields of a certificate but the name. */
export const withCertificate = (command: Command): Command =>
  withService(command)
    .option(
      '--storage-ceiling <SIZE>',
      'Maximum storage that the PoP may report, such as 500GiB, or in MiB; 0 for no limit',
      amount(parseSize, 2 ** 20),
    )
    .option(
      '--fill-ceiling <RATE>',
      'Maximum bandwidth that the PoP may report, such as 50MiB/s, or in KiB/s; 0 for no limit',
      amount(parseRate, 1024),
    )
    .option('--days <N>', 'Validity of the certificate, days [until it is revoked]', integer(1, 36_500));

/** Returns only the fields that options set, so that the result can override other values. */
export function fieldsOf(options: CertificateOptions): Omit<PopFields, 'name'> {
  const {
    region,
    http,
    https,
    dns,
    days,
    storageCeiling: storageCeilingMiB,
    fillCeiling: fillCeilingKiBps,
  } = options;
  const all = {
    region,
    http,
    https,
    dns,
    days,
    storageCeilingMiB,
    fillCeilingKiBps,
    ...splitAddresses(options.address),
  };
  return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
}

interface Issued {
  readonly certificate: Certificate;
  readonly previous: Certificate | undefined;
}

/** Returns the fields in which a certificate differs from the one that it renews. */
export function changesOf({ certificate, previous = certificate }: Issued) {
  const before = summaryOf(previous);
  return Object.entries(summaryOf(certificate))
    .map(([field, to]) => ({ field, from: before[field], to }))
    .filter(({ from, to }) => from !== to);
}

/** Formats a certificate. Changed fields also show their previous value. */
export function printCertificate({ certificate, previous = certificate }: Issued): string {
  const before = summaryOf(previous);
  return fields(
    Object.entries(summaryOf(certificate)).map(([field, value]) => [
      field,
      before[field] === value ? value : `${before[field]} → ${value}`,
    ]),
  );
}

function summaryOf(certificate: Certificate): Record<string, string> {
  const { name, pop, region, addressesV4, addressesV6, ports, storageCeilingMiB, fillCeilingKiBps } =
    certificate;
  const list = (items: readonly (string | 0)[]) => items.filter(Boolean).join(', ') || 'none';
  return {
    name,
    'peer id': pop,
    region,
    addresses: list([...addressesV4, ...addressesV6]),
    ports: list(Object.entries(ports).map(([service, port]) => port && `${service} ${port}`)),
    ceilings: list([
      storageCeilingMiB && `${storageCeilingMiB} MiB`,
      fillCeilingKiBps && `${fillCeilingKiBps} KiB/s`,
    ]),
    'valid until': instant(certificate.expiry) ?? 'unlimited',
  };
}
