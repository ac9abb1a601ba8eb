/**
 * Wraps Commander so that a command resolves to its exit code, invalid arguments throw
 * `invalid-argument`, and option types are inferred from their declarations. The first line of a
 * description is the summary shown in command lists.
 */
import { Command as Commander, CommanderError, type ParseOptionsResult } from 'commander';
import { invalidArgument } from '../model/errors.ts';
import { capitalize, fullName, helpFor } from './help/help.ts';

type CamelCase<S> = S extends `${infer A}-${infer B}` ? `${A}${Capitalize<CamelCase<B>>}` : S;
/** `drainDelay` for `--drain-delay <duration>`, `lock` for `<lock>`. */
type NameOf<S> = S extends `${infer Flag} ${string}`
  ? NameOf<Flag>
  : S extends `--${infer N}` | `${'<' | '['}${infer N}...${string}`
    ? CamelCase<N>
    : S extends `${'<' | '['}${infer N}${'>' | ']'}`
      ? N
      : never;
type With<S, T> = { readonly values: Readonly<Record<NameOf<S>, T>> };
type OptionType<S> = S extends `${string}>` ? string : boolean;
type ArgumentType<S> = S extends `${string}...${string}`
  ? string[]
  : S extends `<${string}`
    ? string
    : string | undefined;
type Parser<T> = (text: string, previous: never) => T;

interface DeclareOption<C> {
  <S extends string>(flags: S, about?: string): C & With<S, OptionType<S> | undefined>;
  <S extends string>(flags: S, about: string, otherwise: string): C & With<S, string>;
  <S extends string, T>(flags: S, about: string, parse: Parser<T>): C & With<S, T | undefined>;
  <S extends string, T>(flags: S, about: string, parse: Parser<T>, otherwise: T): C & With<S, T>;
}

/**
 * The action started by the last `parse` call. We keep it here because Commander discards an
 * action's result.
 */
let started: Promise<number>;

export class Command extends Commander {
  /** Tracks the types of the arguments and options declared so far. It doesn't exist at runtime. */
  declare readonly values: { readonly program: readonly string[] };
  declare argument: <S extends string>(name: S, about?: string) => this & With<S, ArgumentType<S>>;
  declare requiredOption: <S extends string>(flags: S, about?: string) => this & With<S, string>;
  declare option: DeclareOption<this>;
  #program: readonly string[] | undefined;

  constructor(name?: string) {
    super(name);
    this.exitOverride((error) => {
      if (error.exitCode === 0) throw error;
      const text = error.code === 'commander.help' ? 'Missing command' : error.message;
      throw this.usageError(text.replace(/^error: |\.$/g, '').replace('\n', ' '));
    });
    this.configureOutput({ outputError: () => {} });
    this.configureHelp(helpFor(this));
    this.enablePositionalOptions().hook('preSubcommand', (_, verb) => {
      // Reject options that come before the subcommand, because it would ignore them.
      const early = this.options.find(
        (one) => this.getOptionValueSource(one.attributeName()) === 'cli',
      );
      if (early) throw this.usageError(`Put ${early.long} after "${verb.name()}"`);
    });
  }

  /** Adds a subcommand and returns it. */
  verb(name: string, about: string, options?: { hidden: boolean }): Command {
    const verb = new Command(name).description(about);
    this.addCommand(verb, options);
    return verb;
  }

  /**
   * Treats everything after `--` as another program and its arguments, which the action receives as
   * `program`.
   */
  takesProgram(usage: string): this {
    this.#program = [];
    return this.usage(`[options] ${usage}`);
  }

  override parseOptions(args: string[]): ParseOptionsResult {
    const isVerb = this.commands.some((verb) => verb.name() === args[0]);
    if (!this.#program || isVerb) return super.parseOptions(args);
    const end = args.includes('--') ? args.indexOf('--') : args.length;
    this.#program = args.slice(end + 1);
    return super.parseOptions(args.slice(0, end));
  }

  /** Sets the action, which gets the arguments and options by name and resolves to the exit code. */
  handle(action: (values: this['values']) => Promise<number>): this {
    return this.action(() => {
      const named = this.registeredArguments.map((argument, i) => {
        const [name, value] = [argument.name(), this.processedArgs[i]];
        if (value !== '' || !argument.required) return [name, value];
        throw invalidArgument(
          `The ${name} is empty. Check whether a variable in your script is unset.`,
        );
      });
      started = action({ ...this.opts(), ...Object.fromEntries(named), program: this.#program });
    });
  }

  /** Resolves to the exit code. */
  async run(args: readonly string[]): Promise<number> {
    try {
      this.parse(args, { from: 'user' });
    } catch (error) {
      // Commander also throws after printing the help or the version.
      if (error instanceof CommanderError) return 0;
      throw error;
    }
    return await started;
  }

  usageError(text: string): Error {
    return invalidArgument(`${capitalize(text)}. See ${fullName(this)} --help.`);
  }
}
