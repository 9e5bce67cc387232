// The first process of the namespaces of `race browser`. It is the router, and controls the browsers.
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Browser } from 'playwright-core';
import { say, watchProcessors } from '../../processes.ts';
import { mountScratch, SCRATCH, serveIsolated } from '../isolation.ts';
import { clientAddress } from '../loads/load.ts';
import { ip, Network } from '../network/network.ts';
import { gatewayOf, type Service } from '../network/ports.ts';
import { CLIENTS } from '../worlds.ts';
import { entranceOf, startContender } from './contenders.ts';
import { Origin } from './origin.ts';
import {
  LINKS,
  type Outcome,
  PAGES,
  type PageName,
  type Plan,
  type Region,
  type Sample,
  type Timings,
  VISITS,
  type VisitName,
  worldOf,
} from './plan.ts';
import { createCertificate, DOMAIN } from './servers.ts';
import { launchBrowser, Visitor } from './visitor.ts';

const urlOf = (name: string, path: string): string => `https://${name}.${DOMAIN}${path}`;

/** Sends visitors to the contenders, one at a time. */
class Visits {
  readonly samples: Sample[] = [];
  readonly #plan: Plan;
  readonly #origin: Origin;
  readonly #keyHash: string;
  readonly #browsers = new Map<Region, Browser>();
  readonly #paths = new Map<PageName, string[]>();
  #visitors = 0;

  constructor(plan: Plan, origin: Origin, keyHash: string) {
    this.#plan = plan;
    this.#origin = origin;
    this.#keyHash = keyHash;
  }

  /** Learns from the origin which files each page loads. */
  async explore(): Promise<void> {
    const folder = this.#origin.publish([]);
    for (const page of this.#plan.pages) {
      const visitor = await this.#arrive(1);
      const { files } = await visitor.open(urlOf('origin', folder + PAGES[page]));
      this.#paths.set(
        page,
        files.map(({ path }) => path.slice(folder.length)),
      );
      await visitor.leave();
    }
  }

  /** Plays the visits of a new edition of a page. The contenders take turns at being first. Round 0 does not count. */
  async play(round: number, page: PageName): Promise<void> {
    const { entrants, visits } = this.#plan;
    const path = this.#origin.publish(this.#paths.get(page) ?? []) + PAGES[page];
    const needed = new Set(visits.flatMap((visit) => [visit, ...VISITS[visit].after]));
    if (round === 0) needed.delete('warm');
    const first = round % entrants.length;
    for (const visit of Object.keys(VISITS) as VisitName[]) {
      // The visitor of the warm page is the one who returns.
      if (!needed.has(visit) || visit === 'returning') continue;
      for (const { name } of [...entrants.slice(first), ...entrants.slice(0, first)]) {
        if (round === 0 && name === 'origin') continue;
        const visitor = await this.#arrive(visit === 'elsewhere' ? 2 : 1);
        await this.#record(
          { round, page, visit, name },
          await visitor.open(urlOf(name, path), visit === 'cookie'),
        );
        if (visit === 'warm' && needed.has('returning'))
          await this.#record({ round, page, visit: 'returning', name }, await visitor.comeBack());
        await visitor.leave();
      }
    }
  }

  /** Returns a visitor with an address of their own. */
  async #arrive(region: Region): Promise<Visitor> {
    const { entrants, chromium } = this.#plan;
    const hostOf = (name: string, lane: number) =>
      [`${name}.${DOMAIN}`, entranceOf(name, lane, region)] as const;
    const hosts = new Map([hostOf('origin', 0), ...entrants.map(({ name }, lane) => hostOf(name, lane))]);
    const browser = this.#browsers.get(region) ?? (await launchBrowser(chromium, this.#keyHash, hosts));
    this.#browsers.set(region, browser);
    ip(`route replace 10.46.0.0/16 via ${gatewayOf(CLIENTS)} src ${clientAddress(region, ++this.#visitors)}`);
    return Visitor.arrive(browser);
  }

  async #record(turn: Omit<Sample, keyof Timings>, timings: Timings): Promise<void> {
    const { round, page, visit, name } = turn;
    const { paint, largest, blocking, load } = timings;
    const { visits, out } = this.#plan;
    say(
      `  ${round || 'warm-up'} ${page} ${visit} ${name}: blocking ${blocking}, paint ${paint} (${largest}), load ${load} ms`,
    );
    if (round === 0 || !visits.includes(visit)) return;
    const files = timings.files.map(async (file) => ({
      ...file,
      originBytes: await this.#origin.sizeOf(file.path),
    }));
    const sample = { ...turn, ...timings, files: await Promise.all(files) };
    this.samples.push(sample);
    if (out !== undefined) appendFileSync(join(out, 'visits.jsonl'), `${JSON.stringify(sample)}\n`);
  }
}

async function race(plan: Plan): Promise<Outcome> {
  const { entrants, pages, sites, out } = plan;
  mountScratch();
  process.env.TMPDIR = SCRATCH;
  const network = new Network(worldOf(plan.link));
  const keyHash = createCertificate();
  const origin = new Origin(network, plan);
  await Promise.all([network.ready, origin.ready]);
  network.becomeClients();
  const visits = new Visits(plan, origin, keyHash);
  const [, ...clusters] = await Promise.all([
    visits.explore(),
    ...entrants.map((entrant, lane) => startContender(network, lane, entrant, sites)),
  ]);
  // The warm-up opens connections and compiles code.
  for (const page of pages.slice(0, 1)) await visits.play(0, page);
  say(`  started in ${process.uptime().toFixed(0)} s`);

  network.limitClients(LINKS[plan.link].mbit);
  network.resetCounters();
  const processors = watchProcessors();
  for (let round = 1; round <= plan.rounds; round++) for (const page of pages) await visits.play(round, page);

  const traffic = entrants.map(({ name }, lane) => {
    const bytesOf = (service: Service) => network.traffic(lane, service).bytes;
    const peers = bytesOf('shield') + bytesOf('transfer') + bytesOf('p2p');
    return { name, origin: bytesOf(name === 'origin' ? 'http' : 'origin'), peers };
  });
  if (out !== undefined)
    for (const [lane, pops] of clusters.entries())
      for (const [site, pop] of pops.entries())
        writeFileSync(join(out, `${entrants[lane]?.name}.${site}.log`), pop.log());
  return { samples: visits.samples, traffic, conditions: { ...processors(), lateMs: network.lateMs() } };
}

await serveIsolated(race);
