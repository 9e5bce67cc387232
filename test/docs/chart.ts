import { readFileSync, writeFileSync } from 'node:fs';
import { Command } from 'commander';
import { isStarved } from '../bench/race/starvation.ts';
import type { Run } from '../bench/race/table.ts';
import { median } from '../bench/statistics.ts';

const CONTENDERS = [
  { name: 'nginx', label: 'nginx', color: '#8c959f' },
  { name: 'shield', label: 'nginx with a shield', color: '#8c959f' },
  { name: 'presage', label: 'Presage', color: '#0969da' },
] as const;
/** Lengths in pixels. */
const PANEL = { width: 400, height: 108, margin: 16, label: 132, bar: 180, row: 22 };
const COLUMNS = 2;
const CAPTION_HEIGHT = 56;

const text = (x: number, y: number, words: string, weight = 'normal'): string =>
  `<text x="${x}" y="${y}" font-weight="${weight}">${words.replace(/[<&]/g, (sign) => `&#${sign.charCodeAt(0)};`)}</text>`;

/** Draws the median waits of one load, on a scale of its own that starts at zero. */
function panel([title, runs]: [string, Run[]], index: number): string[] {
  const x = PANEL.margin + PANEL.width * (index % COLUMNS);
  const top = CAPTION_HEIGHT + PANEL.height * Math.floor(index / COLUMNS);
  const bars = CONTENDERS.map((one) => ({ ...one, ms: median(runs.map((run) => run[one.name].mean)) }));
  const longest = Math.max(...bars.map(({ ms }) => ms));
  const note = runs.some(({ conditions }) => isStarved(conditions)) ? ' (starved)' : '';
  return [
    text(x, top, title + note, 'bold'),
    ...bars.flatMap(({ label, color, ms }, row) => {
      const [y, width] = [top + PANEL.row * (row + 1), Math.round((PANEL.bar * ms) / longest)];
      return [
        text(x, y, label),
        `<rect x="${x + PANEL.label}" y="${y - 12}" width="${width}" height="15" fill="${color}"/>`,
        text(x + PANEL.label + width + 6, y, `${Math.round(ms).toLocaleString('en')} ms`),
      ];
    }),
  ];
}

function chart(runs: readonly Run[]): string {
  const loads = [...Map.groupBy(runs, ({ title }) => title)];
  const height = CAPTION_HEIGHT + PANEL.height * Math.ceil(loads.length / COLUMNS) - PANEL.row;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${COLUMNS * PANEL.width}" height="${height}" font-family="Helvetica, Arial, sans-serif" font-size="13">`,
    '<title>Presage against nginx</title>',
    '<rect width="100%" height="100%" fill="#fff"/>',
    text(PANEL.margin, 24, `Mean wait of a client at ${runs[0]?.pops.length} PoPs. Shorter is better.`),
    ...loads.flatMap(panel),
    '</svg>\n',
  ].join('\n');
}

new Command('npm run chart --')
  .description("Draws the README's chart")
  .argument('<results>', 'the file of `npm run bench -- race --results`')
  .argument('[image]', 'the SVG file to write', 'docs/images/race.svg')
  .action((results: string, image: string) => {
    const lines = readFileSync(results, 'utf8').trim().split('\n');
    writeFileSync(image, chart(lines.map((line) => JSON.parse(line))));
  })
  .parse();
