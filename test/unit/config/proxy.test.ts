import { expect, it } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';
import { Secrets } from '../../../node/http/origins/secrets.ts';
import { OutgoingProxy } from '../../../node/platform/outgoing-proxy.ts';

const load = (env: Record<string, string>) => loadConfig({ env, cwd: '/' }).proxy;

it.each([
  [{ PRESAGE_PROXY_URL: 'socks5://proxy:1080' }, /proxy\.url.*"http:\/\/proxy\.example\.net:3128"/],
  [{ PRESAGE_PROXY_URL: 'http://user:sesame@proxy' }, /^(?!.*sesame).*proxy\.url.*file of proxy\.secret/s],
  [{ PRESAGE_PROXY_EXCEPT: '10.0.0.0/33' }, /proxy\.except.*"10\.0\.0\.0\/8"/],
  [{ PRESAGE_PROXY_EXCEPT: 'a*.internal' }, /proxy\.except.*"\*\.example\.net"/],
  [{ PRESAGE_PROXY_SECRET: 'proxy' }, /proxy\.secret.*set proxy\.url too/],
  [{ PRESAGE_PROXY_SECRET: 'sesame' }, /^(?!.*sesame).*proxy\.secret/s],
  [{ PRESAGE_PROXY_SECRET: 'user:sesame' }, /^(?!.*sesame).*proxy\.secret.*name of a file/s],
])('refuses %j', (env, message) => expect(() => load(env)).toThrow(message));

it('has no proxy by default, and makes exceptions only of whole labels and of addresses', () => {
  expect(load({ https_proxy: 'http://proxy' }).url).toBeUndefined();
  const { except } = load({ PRESAGE_PROXY_EXCEPT: 'A.test,*.internal,10.0.0.0/8,fd00::/8' });
  const proxy = new OutgoingProxy({ url: 'http://proxy', except });
  const hosts = [
    'a.test.',
    'ba.test',
    'x.y.internal',
    'xinternal',
    '10.1.2.3',
    '10.1.2.3.test',
    '[fd00::1]',
    '[fe00::1]',
  ];
  expect(hosts.filter((host) => proxy.covers(new URL(`http://${host}`)))).toEqual([
    'ba.test',
    'xinternal',
    '10.1.2.3.test',
    '[fe00::1]',
  ]);
});

it('reads exceptions as NO_PROXY has them', () => {
  const { except } = load({ PRESAGE_PROXY_EXCEPT: '.uni.test, [fd00::1]' });
  const proxy = new OutgoingProxy({ url: 'http://proxy', except });
  const hosts = ['uni.test', 'a.b.uni.test', '[fd00::1]', 'muni.test'];
  expect(hosts.filter((host) => proxy.covers(new URL(`http://${host}`)))).toEqual(['muni.test']);
});

it.each([undefined, '/nowhere'])('hides a proxy.secret that names no file in %s', (directory) => {
  const problems = JSON.stringify(new Secrets(directory).problemsOf([], 'sesame'));
  expect(problems).toMatch(/^(?!.*sesame).*the file of proxy\.secret is missing/);
});

it('is never used for this machine', () => {
  const proxy = new OutgoingProxy({ url: 'http://proxy', except: [] });
  const own = ['localhost', 'LOCALHOST.', 'app.localhost', '127.0.0.1', '127.8.9.1', '127.1', '0.0.0.0'];
  const hosts = [...own, '[::1]', '[::]', '[::ffff:127.0.0.1]', 'localhost.test', '128.0.0.1'];
  expect(hosts.filter((host) => proxy.covers(new URL(`http://${host}`)))).toEqual(hosts.slice(-2));
});
