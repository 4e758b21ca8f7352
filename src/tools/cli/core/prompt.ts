/**
 * The interactive prompt. It runs commands (`SET k v`) and subcommands (`status`) sequentially over one connection. A
 * terminal gets history and completion. Piped input has neither, and the commands that arrive together run as a pipeline.
 */
import { isUtf8 } from 'node:buffer'
import { type Completer, createInterface, type Interface } from 'node:readline'
import type { Readable } from 'node:stream'
import { linesOf } from '../../../base/lib/saved-text.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { splitWords, UnfinishedLine } from '../../../base/lib/words.ts'
import { commandFacts } from '../../../client/commands/generated/facts.ts'
import { withSuggestion } from './calls.ts'
import { describeError, runCli } from './cli.ts'
import { type Colors, colorsFor } from './colors.ts'
import {
  type CommandLine,
  connectionOptions,
  databaseOf,
  databaseOption,
  Nodes,
  parseDatabase,
} from './connection.ts'
import { summaries } from './generated/summaries.ts'
import { HistoryFile, historyLinesMax, historyPath } from './history-file.ts'
import { printReply } from './print.ts'
import {
  exitCodeOf,
  exitCodes,
  type Input,
  interrupted,
  reportOf,
  type Shell,
  type Subcommand,
  UsageError,
} from './shell.ts'
import { endWords, suggest } from './usage.ts'

/** Longest line of piped input, enough for a quoted 8 MiB request. */
const lineBytesMax = 16 * 2 ** 20

/** Returns all subcommands, including this one. Loading them takes longer than running thousands of piped commands. */
type LoadSubcommands = () => readonly Subcommand[] | Promise<readonly Subcommand[]>

export function promptSubcommand(load: LoadSubcommands): Subcommand {
  return {
    path: ['prompt'],
    whenOutputCloses: () => 'fail',
    group: 'tools',
    summary: 'Run commands interactively or from a pipe (the default without a subcommand)',
    options: { ...databaseOption, ...connectionOptions },
    examples: [
      ['prompt --node 10.0.0.1:8080', 'then: SET greeting hello, HGETALL user, status, exit'],
      ['< commands.txt', 'one command per line; exits with the status of the last failure'],
    ],
    notes:
      'SELECT switches the database. Quote words as in a shell. Tab completes, Ctrl-C clears the line or interrupts the running command, and Ctrl-D or exit quits. ' +
      'History is saved in ~/.roundhouse_history, or in $XDG_STATE_HOME/roundhouse/history if that variable is set. Set ' +
      'ROUNDHOUSE_HISTORY to use another file, or set it empty to disable the history. Lines that start with a space are not saved.',
    run: (input, shell) => new Prompt(input, shell, load).run(),
  }
}

class Prompt {
  private readonly input: Input
  private readonly shell: Shell
  private readonly load: LoadSubcommands
  private loaded: readonly Subcommand[] | null = null
  private readonly isTerminal: boolean
  private readonly colors: Colors
  private readonly history: HistoryFile | null
  private readonly lines: string[] = []
  private nodes: Nodes | null = null
  private database: number
  private running: AbortController | null = null
  private isClosed = false
  private isEnding = false
  private code: number = exitCodes.done
  private finish: () => void = () => {}

  constructor(input: Input, shell: Shell, load: LoadSubcommands) {
    this.input = input
    this.shell = shell
    this.load = load
    this.database = databaseOf(input, shell)
    this.isTerminal = shell.stdin.isTerminal && shell.stdout.stream !== null
    this.colors = colorsFor(shell.stdout, shell.env)
    const path = historyPath(shell.env)
    this.history = this.isTerminal && path !== null ? new HistoryFile(path) : null
  }

  async run(): Promise<number> {
    const { stream } = this.shell.stdin
    if (stream === null) throw new UsageError(['there is no standard input to read from'])
    // Report errors in --node and similar options before reading the first line.
    this.connect().close()
    try {
      if (!this.isTerminal) return await this.runAll(stream as Readable)
      await this.converse(stream, await this.completer())
      return exitCodes.done
    } finally {
      this.nodes?.close()
    }
  }

  private async subcommands(): Promise<readonly Subcommand[]> {
    this.loaded ??= (await this.load()).filter(each => each.path[0] !== 'prompt')
    return this.loaded
  }

  /** Piped input needs neither the subcommands nor the definitions of the commands, which this loads. */
  private async completer(): Promise<Completer> {
    const { tableOf } = await import('./completion.ts')
    const { completeLine } = await import('./line-completion.ts')
    const table = tableOf(await this.subcommands())
    return line => completeLine(table, line)
  }

  /** Runs piped input. A line that is not a command on data runs alone. More input is read once the earlier lines have finished. */
  private async runAll(source: Readable): Promise<number> {
    const { signal } = this.shell
    const stop = () => {
      this.running?.abort()
      source.destroy()
    }
    signal.addEventListener('abort', stop, { once: true })
    if (signal.aborted) stop()
    let number = 0
    try {
      for await (const lines of linesOf(source, { lineBytesMax, isInterrupted: () => signal.aborted })) {
        for (let at = 0; at < lines.length; ) {
          const line = lines[at]!
          // Decoding invalid UTF-8 would silently change the value.
          if (!isUtf8(line)) throw new UsageError([`line ${number + 1} is not UTF-8: save it as UTF-8`])
          const commands = this.commandsFrom(lines, at)
          this.running = new AbortController()
          const code = await (commands.length > 0
            ? this.runCommands(commands, this.running)
            : this.execute(line.toString(), this.running))
          if (code !== exitCodes.done) this.code = code
          if (this.isEnding || signal.aborted) return this.code
          at += Math.max(1, commands.length)
          number += Math.max(1, commands.length)
        }
      }
    } catch (error) {
      if (!signal.aborted) throw error
    } finally {
      signal.removeEventListener('abort', stop)
    }
    if (signal.aborted) throw interrupted(signal)
    return this.code
  }

  /** Returns the consecutive commands on data that start at this line. */
  private commandsFrom(lines: readonly Buffer[], at: number): CommandLine[] {
    const found: CommandLine[] = []
    for (; at < lines.length && isUtf8(lines[at]!); at++) {
      const command = this.commandOf(wordsOrNone(lines[at]!.toString()))
      if (command === null) break
      found.push(command)
    }
    return found
  }

  /** Runs the interactive loop in a terminal. */
  private async converse(input: NodeJS.ReadableStream, completer: Completer): Promise<void> {
    const { stdout, signal } = this.shell
    const reader = createInterface({
      input,
      output: stdout.stream!,
      terminal: true,
      prompt: this.colors.bold('roundhouse> '),
      history: this.loadHistory(),
      historySize: historyLinesMax,
      removeHistoryDuplicates: true,
      completer,
    })
    const finished = new Promise<void>(resolve => {
      this.finish = resolve
    })
    const close = () => {
      this.isEnding = true
      this.running?.abort()
      reader.close()
    }
    reader.on('line', line => this.take(reader, line))
    reader.on('SIGINT', () => this.interrupt(reader))
    reader.on('close', () => this.close())
    signal.addEventListener('abort', close, { once: true })
    if (signal.aborted) close()
    if (!this.isClosed) {
      stdout.write(
        'Enter commands (SET k v) or subcommands (status). Tab completes, "help" shows help, Ctrl-D quits.\n',
      )
      reader.prompt()
    }
    await finished
    signal.removeEventListener('abort', close)
  }

  // --- Lines --------------------------------------------------------------------------------------------------------

  private take(reader: Interface, line: string): void {
    this.remember(line)
    this.lines.push(line)
    if (this.lines.length === 1 && this.running === null) void this.work(reader)
  }

  /** Runs the queued lines in order. The terminal is still read in the meantime, so that Ctrl-C works. */
  private async work(reader: Interface): Promise<void> {
    while (this.lines.length > 0 && !this.isEnding) {
      this.running = new AbortController()
      await this.execute(this.lines.shift()!, this.running)
      this.running = null
    }
    if (this.isEnding) reader.close()
    if (this.isClosed) this.finish()
    else reader.prompt()
  }

  private interrupt(reader: Interface): void {
    if (this.running !== null) {
      // Discard type-ahead: it was entered on the assumption that this line would complete.
      this.lines.length = 0
      this.running.abort()
      return
    }
    this.shell.stdout.write('^C\n')
    reader.write(null, { ctrl: true, name: 'e' })
    reader.write(null, { ctrl: true, name: 'u' })
    reader.prompt()
  }

  private close(): void {
    if (this.isClosed) return
    this.isClosed = true
    if (!this.isEnding) this.shell.stdout.write('\n')
    this.isEnding = true
    this.running?.abort()
    if (this.running === null) this.finish()
  }

  // --- One line -----------------------------------------------------------------------------------------------------

  private async execute(line: string, controller: AbortController): Promise<number> {
    try {
      const words = splitWords(line)
      const [first = ''] = words
      if (words.length === 0 || first.startsWith('#')) return exitCodes.done
      if (endWords.includes(first) && words.length === 1) {
        this.isEnding = true
        return exitCodes.done
      }
      const command = this.commandOf(words)
      if (command !== null) return await this.runCommands([command], controller)
      if (first.toUpperCase() === 'SELECT') {
        this.database = parseDatabase(words.slice(1).join(' '), 'SELECT')
        this.shell.stdout.write('OK\n')
        return exitCodes.done
      }
      const subcommands = await this.subcommands()
      if (controller.signal.aborted) throw interrupted(controller.signal)
      if (!subcommands.some(subcommand => subcommand.path[0] === first)) {
        const known = [
          ...subcommands.map(subcommand => subcommand.path[0]!),
          ...Object.keys(commandFacts),
          ...endWords,
        ]
        throw new UnknownLine(
          `${JSON.stringify(first)} is not a command or a subcommand${suggest(first, known)}`,
        )
      }
      return await runCli(words, this.shellOf(controller), subcommands)
    } catch (error) {
      return this.report(error, controller)
    }
  }

  /** Prints the error of a line, and returns its exit status. */
  private report(error: unknown, controller: AbortController): number {
    const { stderr, env } = this.shell
    const colors = colorsFor(stderr, env)
    if (error instanceof UnfinishedLine || error instanceof UnknownLine) {
      stderr.write(`${colors.red('error')}: ${error.message}\n`)
      return exitCodes.usage
    }
    stderr.write(isJustStopped(error, controller) ? 'interrupted\n' : describeError(colors, error))
    return exitCodeOf(error)
  }

  /** `set` and `get` are both commands and subcommands. They count as subcommands if an option is given. */
  private commandOf([first = '', ...args]: readonly string[]): CommandLine | null {
    const name = first.toUpperCase()
    if (!Object.hasOwn(commandFacts, name)) return null
    const hasOption = args.some(word => word.startsWith('--') || word === '-h')
    return hasOption && summaries.some(({ path }) => path[0] === first) ? null : { name, args }
  }

  /** Prints the reply or the error of each command in turn, and returns the exit status of the last failure. */
  private async runCommands(lines: readonly CommandLine[], controller: AbortController): Promise<number> {
    this.nodes ??= this.connect()
    const { nodes } = this
    const stop = () => {
      nodes.close()
      // A closed connection cannot be reused. The next command reconnects.
      this.nodes = null
    }
    controller.signal.addEventListener('abort', stop, { once: true })
    try {
      const selected = await nodes.inDatabase(this.database)
      const outcomes = selected.runInOrder(lines).map(each =>
        each.then(
          response => ({ response }),
          (error: unknown) => ({ error }),
        ),
      )
      let code: number = exitCodes.done
      let hasReportedStop = false
      for (const [i, pending] of outcomes.entries()) {
        const outcome = await pending
        if ('response' in outcome) printReply(this.shell.stdout, outcome.response)
        else if (!(hasReportedStop && isJustStopped(outcome.error, controller))) {
          code = this.report(withSuggestion(outcome.error, lines[i]!.name), controller)
          hasReportedStop = controller.signal.aborted
        }
      }
      return code
    } finally {
      controller.signal.removeEventListener('abort', stop)
    }
  }

  private connect(): Nodes {
    const nodes = Nodes.from(this.input, { ...this.shell, signal: new AbortController().signal })
    nodes.identity.followsReplacement = true
    return nodes.bound()
  }

  /** The shell for a subcommand. It uses the same nodes and leaves stdin to the prompt. */
  private shellOf(controller: AbortController): Shell {
    const { options } = this.input
    const given = Object.keys(connectionOptions).flatMap(name => {
      const variable = name === 'node' ? 'ROUNDHOUSE_NODE' : name.toUpperCase().replaceAll('-', '_')
      return options[name] === undefined ? [] : [[variable, [options[name]].flat().join(',')] as const]
    })
    return {
      ...this.shell,
      env: { ...this.shell.env, ...Object.fromEntries(given), ROUNDHOUSE_DATABASE: String(this.database) },
      signal: controller.signal,
      stdin: { isTerminal: this.isTerminal, stream: null },
    }
  }

  // --- History ------------------------------------------------------------------------------------------------------

  private loadHistory(): string[] {
    try {
      return this.history?.load() ?? []
    } catch (error) {
      this.shell.stderr.write(`history is unavailable: ${systemReason(error)}\n`)
      return []
    }
  }

  private remember(line: string): void {
    try {
      this.history?.add(line)
    } catch {
      // Ignored: the error was reported when the history was loaded, or the disk filled up since. Neither should stop
      // the prompt.
    }
  }
}

/** A line that is neither a command nor a subcommand. */
class UnknownLine extends Error {}

/** A write that was interrupted may have been applied, which must be reported. */
function isJustStopped(error: unknown, { signal }: AbortController): boolean {
  return signal.aborted && reportOf(error, true).outcome !== 'unknown'
}

/** An unfinished line reports its error when it runs. */
function wordsOrNone(line: string): readonly string[] {
  try {
    return splitWords(line)
  } catch (error) {
    if (error instanceof UnfinishedLine) return []
    throw error
  }
}
