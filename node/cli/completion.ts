import type { Command, Option } from 'commander';

// Completion for shells. The scripts contain all commands and options, so a key press never waits for Node to start.
//
// Each script does the same. It finds the command from the words so far, such as `presage keys pop`. After an option
// with a value, it offers that value. Otherwise it offers options if the word begins with a dash, or else subcommands
// and arguments.

export type Shell = keyof typeof SCRIPTS;

/** What can stand in the place of a value. */
type Values = 'files' | 'directories' | readonly string[];

interface Word {
  readonly word: string;
  readonly help: string;
}

interface Entry {
  /** Such as `presage keys pop`. */
  readonly path: string;
  /** Subcommands, and the choices of arguments. */
  readonly words: readonly Word[];
  readonly takesFiles: boolean;
  /** Switches have no `values`. */
  readonly options: readonly (Word & { readonly values?: Values })[];
}

const HELP = { word: '--help', help: 'Print the help' };
const FILE = /FILE|LIST|TOKEN/;

/** Returns the completion script for the top-level `commands`. */
export function completionScript(shell: Shell, commands: readonly Command[]): string {
  const words = commands.map(wordOf);
  const help = { word: 'help', help: 'Print the help of a command' };
  const version = { word: '--version', help: 'Print the version' };
  const all = { word: '--all', help: 'List all commands' };
  return SCRIPTS[shell]([
    { path: 'presage', words: [...words, help], takesFiles: false, options: [HELP, version] },
    { path: 'presage help', words, takesFiles: false, options: [all] },
    ...commands.flatMap((command) => entriesOf(command, 'presage')),
  ]);
}

/** A menu has room for the first sentence only. */
const brief = (text: string): string => text.split(/\.(?: |$)| \[| \(/)[0] ?? '';

const wordOf = (command: Command): Word => ({
  word: command.name(),
  help: brief(command.summary() || command.description()),
});

function entriesOf(command: Command, parent: string): Entry[] {
  const path = `${parent} ${command.name()}`;
  // A default subcommand takes its arguments and options without its name. Commander has no getter for it.
  const { options, registeredArguments: values } =
    command.commands.find((one) => one.name() === Reflect.get(command, '_defaultCommandName')) ?? command;
  const choices = values.flatMap(({ argChoices = [] }) => argChoices.map((word) => ({ word, help: '' })));
  return [
    {
      path,
      words: [...command.commands.map(wordOf), ...choices],
      takesFiles: values.some((value) => FILE.test(value.name()) || value.name() === 'DIR'),
      options: [...options.filter(({ hidden }) => !hidden).map(optionOf), HELP],
    },
    ...command.commands.flatMap((below) => entriesOf(below, path)),
  ];
}

function optionOf({ long = '', flags, description, required, argChoices }: Option): Entry['options'][number] {
  const word = { word: long, help: brief(description) };
  if (!required) return word;
  const places = flags.includes('DIR') ? 'directories' : /FILE|PATH|TOKEN/.test(flags) ? 'files' : [];
  return { ...word, values: argChoices ?? places };
}

const quoted = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;
const pathsOf = (entries: readonly Entry[]): string[] => entries.slice(1).map(({ path }) => quoted(path));
const namesOf = (words: readonly Word[]): string => words.map(({ word }) => word).join(' ');

/** Returns the branches of a `case` over command and option, in the syntax that bash and zsh share. */
function valueCases(entries: readonly Entry[], offer: (values: Values) => string): string {
  const cases = entries.flatMap(({ path, options }) =>
    options.flatMap(({ word, values }) =>
      values ? [{ pattern: quoted(`${path} ${word}`), code: offer(values) }] : [],
    ),
  );
  return [...Map.groupBy(cases, ({ code }) => code)]
    .map(([code, some]) => `    ${some.map(({ pattern }) => pattern).join('|')})\n      ${code}; return ;;`)
    .join('\n');
}

function bash(entries: readonly Entry[]): string {
  const offer = (values: Values) =>
    typeof values === 'string'
      ? `compopt -o ${values === 'files' ? 'default' : 'dirnames'}`
      : `COMPREPLY=($(compgen -W ${quoted(values.join(' '))} -- "$current"))`;
  const branches = entries.map(
    ({ path, words, options, takesFiles }) =>
      `    ${quoted(path)}) words=${quoted(namesOf(words))} options=${quoted(namesOf(options))} files=${takesFiles} ;;`,
  );
  return `_presage() {
  local current=\${COMP_WORDS[COMP_CWORD]} previous=\${COMP_WORDS[COMP_CWORD-1]} command=presage word words options files
  # Bash splits --option=value into three words.
  [[ $previous == = ]] && previous=\${COMP_WORDS[COMP_CWORD-2]}
  [[ $current == = ]] && current=
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    case "$command $word" in ${pathsOf(entries).join('|')}) command+=" $word" ;; esac
  done
  case "$command $previous" in
${valueCases(entries, offer)}
  esac
  case $command in
${branches.join('\n')}
  esac
  [[ $current == -* || ( -z $words && $files == false ) ]] && words=$options
  [[ $files == true ]] && compopt -o default
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -F _presage presage
`;
}

function zsh(entries: readonly Entry[]): string {
  const offer = (values: Values) =>
    typeof values === 'string'
      ? `_files${values === 'files' ? '' : ' -/'}`
      : `compadd -- ${values.map(quoted).join(' ')}`;
  const array = (words: readonly Word[]) =>
    words.map(({ word, help }) => quoted(help ? `${word}:${help}` : word)).join(' ');
  const branches = entries.map(
    ({ path, words, options, takesFiles }) =>
      `    ${quoted(path)}) names=(${array(words)}) flags=(${array(options)}) files=${takesFiles} ;;`,
  );
  return `#compdef presage
_presage() {
  local command=presage previous=$words[CURRENT-1] word files
  local -a names flags
  [[ $PREFIX == --*=* ]] && previous=\${PREFIX%%=*} && compset -P 1 '*='
  for word in "\${(@)words[2,CURRENT-1]}"; do
    case "$command $word" in ${pathsOf(entries).join('|')}) command+=" $word" ;; esac
  done
  case "$command $previous" in
${valueCases(entries, offer)}
  esac
  case $command in
${branches.join('\n')}
  esac
  if [[ $PREFIX == -* || ( $#names == 0 && $files == false ) ]]; then
    _describe option flags
  else
    _describe command names
    [[ $files == true ]] && _files
  fi
  return 0
}
# The first case is a file in $fpath, and the second one \`source\`.
if [[ $funcstack[1] == _presage ]]; then _presage "$@"; else compdef _presage presage; fi
`;
}

function fish(entries: readonly Entry[]): string {
  const text = (words: string) => `'${words.replace(/['\\]/g, '\\$&')}'`;
  const offer = (values: Values) =>
    values === 'files'
      ? '-r -F'
      : `-x -a ${text(values === 'directories' ? '(__fish_complete_directories)' : values.join(' '))}`;
  const lines = entries.flatMap(({ path, words, options, takesFiles }) =>
    [
      ...(takesFiles ? ['-F'] : []),
      ...words.map(({ word, help }) => `-a ${text(word)} -d ${text(help)}`),
      ...options.map(
        ({ word, help, values }) =>
          `-l ${word.slice(2)} -d ${text(help)}${values ? ` ${offer(values)}` : ''}`,
      ),
    ].map((rest) => `complete -c presage -n '__presage_is ${path}' ${rest}`),
  );
  return `function __presage_is
    set -l command presage
    for word in (commandline -opc)[2..-1]
        contains -- "$command $word" ${pathsOf(entries).join(' ')}; and set command "$command $word"
    end
    test "$command" = "$argv"
end
complete -c presage -f
${lines.join('\n')}
`;
}

const SCRIPTS = { bash, zsh, fish };
