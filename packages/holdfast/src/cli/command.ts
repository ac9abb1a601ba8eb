/**
 * Adapts commander: a command resolves to its exit code, wrong arguments throw `invalid-argument`, and the types of the
 * values follow from their declarations. The first line of a description is the summary in the list of commands.
 */
import { Command as Commander, CommanderError, type ParseOptionsResult } from 'commander';
import { invalidArgument } from '../model/errors.ts';
import { fullName, helpFor } from './help/help.ts';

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

/** The action that the last `parse` has started. Commander drops the result of an action. */
let started: Promise<number>;

export class Command extends Commander {
  /** Only a type: the arguments and options that are declared so far. */
  declare readonly values: { readonly program: readonly string[] };
  declare argument: <S extends string>(name: S, about?: string) => this & With<S, ArgumentType<S>>;
  declare requiredOption: <S extends string>(flags: S, about?: string) => this & With<S, string>;
  declare option: DeclareOption<this>;
  #program: readonly string[] | undefined;

  constructor(name?: string) {
    super(name);
    this.exitOverride((error) => {
      if (error.exitCode === 0) throw error;
      const text = error.code === 'commander.help' ? 'name a command' : error.message;
      throw this.usageError(text.replace(/^error: |\.$/g, '').replace('\n', ' '));
    });
    this.configureOutput({ outputError: () => {} });
    this.configureHelp(helpFor(this));
    this.enablePositionalOptions().hook('preSubcommand', (_, verb) => {
      // The subcommand would ignore the option.
      const early = this.options.find(
        (one) => this.getOptionValueSource(one.attributeName()) === 'cli',
      );
      if (early) throw this.usageError(`write ${early.long} after "${verb.name()}"`);
    });
  }

  /** Adds a subcommand, and returns it. */
  verb(name: string, about: string, options?: { hidden: boolean }): Command {
    const verb = new Command(name).description(about);
    this.addCommand(verb, options);
    return verb;
  }

  /** The words after `--` are another program with its arguments. The action gets them as `program`. */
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
        throw invalidArgument(`the ${name} is empty; is a variable of your script missing?`);
      });
      started = action({ ...this.opts(), ...Object.fromEntries(named), program: this.#program });
    });
  }

  /** Resolves to the exit code. */
  async run(args: readonly string[]): Promise<number> {
    try {
      this.parse(args, { from: 'user' });
    } catch (error) {
      // The help or the version has been printed.
      if (error instanceof CommanderError) return 0;
      throw error;
    }
    return await started;
  }

  usageError(text: string): Error {
    return invalidArgument(`${text}: see ${fullName(this)} --help`);
  }
}
