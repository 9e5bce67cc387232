import { type Problem, problem } from '../../protocol/core/problems.ts';
import type { Config, Endpoint, Explained } from '../config/config.ts';
import type { ListenEntry } from '../config/listeners.ts';
import { printEndpoint } from '../config/units.ts';
import type { KeptSockets } from './kept-sockets.ts';
import { causeOf } from './listen-error.ts';
import { tryPorts } from './ports.ts';

/**
 * Returns the configuration without the listeners that the operator has not chosen and that cannot be bound, and a
 * problem for each. A PoP whose DNS port is taken can still serve HTTP, and one that runs can be asked what is wrong.
 */
export async function withoutUnbindable(
  { config, entries, unchosen }: Explained,
  sockets: KeptSockets,
): Promise<{ config: Config; problems: Problem[] }> {
  const keys = (['http.listen', 'dns.listen'] as const).filter((key) => unchosen.includes(key));
  const failed = (await tryPorts(config, keys)).filter(
    ([{ host, port, protocol }, error]) =>
      error && !sockets.occupies({ host, port, protocol: protocol === 'TCP' ? 'tcp' : 'udp' }, error),
  );
  const problems = new Map<string, Problem>();
  for (const [{ key, host, port }, error] of failed) {
    const entry = entries.find((one) => one.key === key);
    const subject = `${key} ${printEndpoint({ host, port })}`;
    const [why, remedy] = causeOf(String((error as NodeJS.ErrnoException).code));
    const what = `${subject} (from ${entry?.from}) is closed, because ${why}`;
    problems.set(subject, problem('LISTENER_CLOSED', what, `${remedy} in ${key}, and restart`, subject));
  }
  const isOpen = (key: string) => (one: Endpoint | ListenEntry) =>
    'path' in one || !problems.has(`${key} ${printEndpoint(one)}`);
  const http = { ...config.http, listen: config.http.listen.filter(isOpen('http.listen')) };
  const dns = { ...config.dns, listen: config.dns.listen.filter(isOpen('dns.listen')) };
  return { config: { ...config, http, dns }, problems: [...problems.values()] };
}
