/**
 * The interactive prompt. It runs commands (`SET k v`) and subcommands (`status`) sequentially over one connection. A
 * terminal gets history and completion. Piped input is read line by line, without either.
 */
import { isUtf8 } from 'node:buffer'
import { createInterface, type Interface } from 'node:readline'
import type { Readable } from 'node:stream'
import { linesOf } from '../../../base/lib/saved-text.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { splitWords, UnfinishedLine } from '../../../base/lib/words.ts'
import { commands } from '../../../core/commands/table.ts'
import { withSuggestion } from './calls.ts'
import { describeError, runCli } from './cli.ts'
import { type Colors, colorsFor } from './colors.ts'
import { type CompletionTable, offerOf, tableOf } from './completion.ts'
import { connectionOptions, databaseOf, databaseOption, Nodes, parseDatabase } from './connection.ts'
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
import { suggest } from './usage.ts'

const endWords = ['exit', 'quit']
/** Longest line of piped input, enough for a quoted 8 MiB request. */
const lineBytesMax = 16 * 2 ** 20

/** `subcommands` returns all subcommands, including this one. */
export function promptSubcommand(subcommands: () => readonly Subcommand[]): Subcommand {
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
    run: (input, shell) =>
      new Prompt(
        input,
        shell,
        subcommands().filter(each => each.path[0] !== 'prompt'),
      ).run(),
  }
}

class Prompt {
  private readonly input: Input
  private readonly shell: Shell
  private readonly subcommands: readonly Subcommand[]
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

  constructor(input: Input, shell: Shell, subcommands: readonly Subcommand[]) {
    this.input = input
    this.shell = shell
    this.subcommands = subcommands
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
      await this.converse(stream)
      return exitCodes.done
    } finally {
      this.nodes?.close()
    }
  }

  /** Runs piped input. Each line is read only after the previous one has finished. */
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
        for (const line of lines) {
          number += 1
          // Decoding invalid UTF-8 would silently change the value.
          if (!isUtf8(line)) throw new UsageError([`line ${number} is not UTF-8: save it as UTF-8`])
          this.running = new AbortController()
          const code = await this.execute(line.toString(), this.running)
          if (code !== exitCodes.done) this.code = code
          if (this.isEnding || signal.aborted) return this.code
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

  /** Runs the interactive loop in a terminal. */
  private async converse(input: NodeJS.ReadableStream): Promise<void> {
    const { stdout, signal } = this.shell
    const reader = createInterface({
      input,
      output: stdout.stream!,
      terminal: true,
      prompt: this.colors.bold('roundhouse> '),
      history: this.loadHistory(),
      historySize: historyLinesMax,
      removeHistoryDuplicates: true,
      completer: (line: string) => completeLine(tableOf(this.subcommands), line),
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
      if (this.isCommand(words)) return await this.runCommand(first.toUpperCase(), words.slice(1), controller)
      if (!this.subcommands.some(subcommand => subcommand.path[0] === first)) {
        const known = [
          ...this.subcommands.map(subcommand => subcommand.path[0]!),
          ...commands.keys(),
          ...endWords,
        ]
        throw new UnknownLine(
          `${JSON.stringify(first)} is not a command or a subcommand${suggest(first, known)}`,
        )
      }
      return await runCli(words, this.shellOf(controller), this.subcommands)
    } catch (error) {
      const { stderr, env } = this.shell
      const colors = colorsFor(stderr, env)
      if (error instanceof UnfinishedLine || error instanceof UnknownLine) {
        stderr.write(`${colors.red('error')}: ${error.message}\n`)
        return exitCodes.usage
      }
      // A write that was interrupted may have been applied, which must be reported.
      const isUnknown = reportOf(error, true).outcome === 'unknown'
      const isJustStopped = controller.signal.aborted && !isUnknown
      stderr.write(isJustStopped ? 'interrupted\n' : describeError(colors, error))
      return exitCodeOf(error)
    }
  }

  /** `set` and `get` are both commands and subcommands. They count as subcommands if an option is given. */
  private isCommand([first = '', ...rest]: readonly string[]): boolean {
    if (!commands.has(first.toUpperCase())) return first.toUpperCase() === 'SELECT'
    const isSubcommand = this.subcommands.some(subcommand => subcommand.path[0] === first)
    return !(isSubcommand && rest.some(word => word.startsWith('--') || word === '-h'))
  }

  private async runCommand(
    name: string,
    args: readonly string[],
    controller: AbortController,
  ): Promise<number> {
    this.nodes ??= this.connect()
    const { nodes } = this
    const stop = () => {
      nodes.close()
      // A closed connection cannot be reused. The next command reconnects.
      this.nodes = null
    }
    controller.signal.addEventListener('abort', stop, { once: true })
    try {
      const isSelect = name.toUpperCase() === 'SELECT'
      const database = isSelect ? parseDatabase(args.join(' '), 'SELECT') : this.database
      const selected = await nodes.inDatabase(database)
      this.database = database
      if (isSelect) this.shell.stdout.write('OK\n')
      else printReply(this.shell.stdout, await selected.run(name, args))
      return exitCodes.done
    } catch (error) {
      throw withSuggestion(error, name)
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

// --- Completion -----------------------------------------------------------------------------------------------------

/** Returns the completions for the last word of `line`, and that word, as readline expects. */
export function completeLine(table: CompletionTable, line: string): [string[], string] {
  const words = line.trimStart().split(/\s+/)
  const typed = words.pop() ?? ''
  const hits = [...new Set(offered(table, words, typed))].filter(each => each.startsWith(typed))
  return [hits.length === 1 ? [`${hits[0]} `] : hits, typed]
}

function offered(table: CompletionTable, words: readonly string[], typed: string): readonly string[] {
  // Commands may be typed in uppercase or lowercase.
  const inCase = (names: readonly string[]) =>
    /^[a-z]/.test(typed) ? names.map(each => each.toLowerCase()) : names
  const [first] = words
  if (first === undefined) return [...table.first, ...inCase(table.commands), ...endWords]
  const path = table.groups.includes(first) ? words.slice(0, 2) : words.slice(0, 1)
  const subcommand = table.subcommands.find(each => each.name === path.join(' '))
  if (subcommand === undefined) {
    if (words.length > 1) return []
    return table.subcommands
      .filter(each => each.name.startsWith(`${first} `))
      .map(each => each.name.slice(first.length + 1))
  }
  const option = subcommand.options.find(each => each.takesValue && isSpelled(each, words.at(-1)!))
  if (option !== undefined) return option.spec.choices ?? []
  if (typed.startsWith('-')) return subcommand.options.map(each => `--${each.long}`)
  const index = words.length - path.length
  const positional = subcommand.positionals[index] ?? subcommand.positionals.at(-1)
  if (positional === undefined || (index >= subcommand.positionals.length && positional.kind !== 'many'))
    return []
  const offer = offerOf(table, positional)
  if (offer?.kind !== 'words') return []
  return offer.isUpper ? inCase(offer.words) : offer.words
}

function isSpelled(option: { readonly long: string; readonly letter: string | null }, word: string): boolean {
  return word === `--${option.long}` || (option.letter !== null && word === `-${option.letter}`)
}
