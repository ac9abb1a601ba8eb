/** The texts of the help, with the notes on experimental commands and options. */
import { type Command, Help, type HelpConfiguration } from 'commander';
import { EXPERIMENTAL_MEANING, isExperimentalCommand, isExperimentalOption } from './stability.ts';

export function helpFor(command: Command): HelpConfiguration {
  return {
    boxWrap: wrapProse,
    commandDescription: () =>
      isExperimental(command)
        ? `${command.description()}\n\nThis command is experimental: it ${EXPERIMENTAL_MEANING}.`
        : command.description(),
    subcommandTerm: (verb) => verb.name(),
    subcommandDescription: (verb) =>
      isExperimental(verb) && !isExperimental(command)
        ? `${summarize(verb)} (experimental)`
        : summarize(verb),
    optionDescription(option) {
      const text = new Help().optionDescription(option);
      return isExperimentalOption(pathOf(command), option.long)
        ? `${text}. Experimental: it ${EXPERIMENTAL_MEANING}`
        : text;
    },
  };
}

/** The help of `holdfast` itself. A group with both stable and experimental commands is in both lists. */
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

--url or HOLDFAST_URL says where the locks are. --version prints the version.
`;
}

/** Such as `holdfast lock who`. */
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
  return command.description().split('\n')[0]!;
}

/** Indented paragraphs are examples, which keep their lines. */
function wrapProse(text: string, width: number): string {
  const wrap = (paragraph: string): string =>
    paragraph.startsWith(' ')
      ? paragraph
      : new Help().boxWrap(paragraph.replaceAll('\n', ' '), width);
  return text.split('\n\n').map(wrap).join('\n\n');
}
