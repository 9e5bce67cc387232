import { frontConfig } from '../../node/admin/rpc/methods/front.ts';
import { ADAPTERS } from '../../node/http/front/settings.ts';
import type { FrontKind } from '../../protocol/purge/invalidation/fronts.ts';

function example(kind: FrontKind): string {
  const { log, configure } = ADAPTERS[kind];
  const files = configure({
    kind,
    log,
    name: 'fra1',
    hosts: ['www.example.net'],
    secret: 'SECRET-OF-THE-POP',
    leaseSeconds: 60,
    cache: '/var/cache/presage-nginx',
    servesStale: true,
    address: { host: '127.0.0.1', port: 80 },
    daemon: { host: '127.0.0.1', port: 8080 },
    backups: [{ host: '10.0.0.2', port: 8080 }],
  });
  return `# An example. docs/guides/fronts.md shows how to generate this file for your PoP.\n${frontConfig.print?.({ files })}\n`;
}

/** Returns the output of `presage front config` for a PoP with one backup, by path in the repository. */
export const frontExamples = (): Record<string, string> => ({
  'node/examples/fronts/nginx.conf': example('nginx'),
  'node/examples/fronts/varnish.vcl': example('varnish'),
});
