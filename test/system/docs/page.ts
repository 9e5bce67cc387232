/** Turns the commands of a page into a bash script that runs them as they are, in order. */

/** Timeout for a command to print the documented output, s. It allows for a slow machine under load. */
const TIMEOUT_S = 120;

/** Matches the lines in which a script reports the start of a step. */
export const STEP_LINES = /--- at \d+ s: .*/g;

/** A shell function that repeats a block until it prints the expected text. Its pause leaves the processor to the PoPs. */
const EXPECT = `
expect() {
  local deadline=$((SECONDS + ${TIMEOUT_S})) first
  until output=$(eval "$1" | tr -d '\\r') && [[ $output == $2 ]]; do
    : "\${first=$output}"
    if ((SECONDS > deadline)); then
      printf '%s\\n--- printed first:\\n%s\\n--- and last:\\n%s\\n--- instead of:\\n%s\\n' "$1" "$first" "$output" "$2" >&2
      exit 1
    fi
    sleep 1
  done
}`;

interface Block {
  readonly language: string;
  readonly text: string;
  /** Whether the block follows a `not run` comment. */
  readonly skipped: boolean;
}

export const blocksOf = (page: string): Block[] =>
  [...page.matchAll(/(<!-- not run: [^\n]*-->\n+)?^```(\w+)\n(.*?)^```$/gms)].map(
    ([, skipped, language = '', text = '']) => ({ language, text, skipped: skipped !== undefined }),
  );

const quoted = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;

/** Converts expected output to a glob. `…` matches any text, and more output may follow. */
const pattern = (text: string) =>
  `${text
    .trim()
    .replace(/[\\*?[\]]/g, '\\$&')
    .replaceAll('…', '*')}*`;

/**
 * Creates the script. A block whose first line is a comment with a file name, such as `# charter.toml`, is saved as that file.
 * A `text` block is the output of the `sh` block before it.
 */
export function scriptOf(page: string): string {
  const blocks = blocksOf(page).filter(({ skipped }) => !skipped);
  const steps = blocks.map(({ language, text }, index) => {
    const file = /^(?:#|\/\/) ([\w./-]+\.\w+)\n/.exec(text)?.[1];
    if (file !== undefined) return `cat > ${file} <<'END_OF_FILE'\n${text}END_OF_FILE`;
    if (language !== 'sh') return '';
    const next = blocks[index + 1];
    const step = next?.language === 'text' ? `expect ${quoted(text)} ${quoted(pattern(next.text))}` : text;
    return `echo "--- at $SECONDS s:" ${quoted(text.split('\n')[0] ?? '')} >&2\n${step}`;
  });
  return ['set -e', EXPECT, ...steps].join('\n');
}
