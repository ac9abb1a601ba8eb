/** Formats help output, including the notes on experimental commands and options. */
import { type Command, Help, type HelpConfiguration } from 'commander';
import { EXPERIMENTAL_MEANING, isExperimentalCommand, isExperimentalOption } from './stability.ts';

export function helpFor(command: Command): HelpConfiguration {
  return {
    boxWrap: wrapProse,
    commandDescription: () =>
      isExperimental(command)
        ? `${command.description()}\n\nThis command is experimental and ${EXPERIMENTAL_MEANING}.`
        : command.description(),
    subcommandTerm: (verb) => verb.name(),
    subcommandDescription: (verb) =>
      isExperimental(verb) && !isExperimental(command)
        ? `${summarize(verb)} (experimental)`
        : summarize(verb),
    optionDescription(option) {
      const text = capitalize(new Help().optionDescription(option));
      return isExperimentalOption(pathOf(command), option.long)
        ? `${text}. Experimental: it ${EXPERIMENTAL_MEANING}`
        : text;
    },
  };
}

/**
 * Formats the top-level help. A group with both stable and experimental commands appears in both
 * lists.
 */
export function formatTopHelp(program: Command, help: Help): string {
  const list = (isListed: (command: Command) => boolean): string =>
    program.commands
      .flatMap((command) => {
        const verbs = help.visibleCommands(command).filter((verb) => verb.name() !== 'help');
        const names = verbs.filter(isListed).map((verb) => verb.name());
        if (!isListed(command) && names.length === 0) return [];
        const text = summarize(command) + (names.length > 0 ? `: ${names.join(', ')}` : '');
        return help.formatItem(command.name(), 'completion'.length, text, help);
      })
      .join('\n');
  return `Usage: holdfast COMMAND [options]

${program.description()}

Stable commands:
${list((command) => !isExperimental(command))}

Experimental commands, which ${EXPERIMENTAL_MEANING}:
${list(isExperimental)}

Choose a lock backend with --url or HOLDFAST_URL. Print the version with --version.
`;
}

/** Commander's built-in descriptions and errors start with a lowercase letter. */
export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Returns the command as the user types it, such as `holdfast lock who`. */
export function fullName(command: Command): string {
  return ['holdfast', ...pathOf(command)].join(' ');
}

function pathOf(command: Command | null): string[] {
  if (!command || command.name() === 'holdfast') return [];
  return [...pathOf(command.parent), command.name()];
}

function isExperimental(command: Command): boolean {
  return command.name() !== 'help' && isExperimentalCommand(pathOf(command));
}

function summarize(command: Command): string {
  return capitalize(command.description().split('\n')[0]!);
}

/**
 * Wraps paragraphs to the terminal's width. Indented ones are examples, so they keep their line
 * breaks.
 */
function wrapProse(text: string, width: number): string {
  const wrap = (paragraph: string): string =>
    paragraph.startsWith(' ')
      ? paragraph
      : new Help().boxWrap(paragraph.replaceAll('\n', ' '), width);
  return text.split('\n\n').map(wrap).join('\n\n');
}
