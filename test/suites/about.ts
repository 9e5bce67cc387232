import { Command } from 'commander';
import { ALONE, CONTAINERS, filesWith } from './files.ts';
import { onBundle } from './parts.ts';
import { runParts } from './runner.ts';

const program = new Command('npm run test:about --')
  .description(
    'Runs every test file that names a subject in its path, its code or the helpers of its own folder, with its long cases. Needs `.ci/install --long`.',
  )
  .argument('<subject...>', 'the stem of a word, in any case, such as preset or preload')
  .option('--list', 'print the files instead')
  .parse();

const subjects = program.args.join(', ');
const filesAbout = (words: readonly string[]) =>
  filesWith(new RegExp(words.map(RegExp.escape).join('|'), 'i'));
if (program.args.includes('')) program.error('error: a subject is empty; name one, such as preset');
const files = filesAbout(program.args);
if (files.length === 0)
  program.error(
    `error: no test names ${subjects}; try a shorter word, or run a file with \`npx vitest run FILE\``,
  );

// The tests of presets may never use the plural.
const stems = program.args.map((word) => word.replace(/(?<=\w{3})(?:i?e)?s$/i, ''));
const wider = filesAbout(stems).length;
if (wider > files.length)
  console.error(`note: ${files.length} files name ${subjects}, and ${wider} name ${stems.join(', ')}`);

if (program.opts().list) console.log(files.join('\n'));
else {
  const { alone = [], together = [] } = Object.groupBy(files, (file) =>
    [...ALONE, ...CONTAINERS].includes(file) ? 'alone' : 'together',
  );
  const parts = [
    { name: 'together', files: together, flags: '' },
    { name: 'alone', files: alone, flags: '--maxWorkers=1' },
  ]
    .filter((part) => part.files.length > 0)
    .map((part) => ({ name: part.name, about: subjects, command: onBundle(part.flags, ...part.files) }));
  const hasPassed = await runParts(`test:about ${subjects}`, parts);
  console.log(hasPassed ? `All ${files.length} files have passed.` : 'Some tests have FAILED.');
  process.exitCode = hasPassed ? 0 : 1;
}
