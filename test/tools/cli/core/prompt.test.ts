import assert from 'node:assert/strict'
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { after, describe, it } from 'node:test'
import { status } from '@grpc/grpc-js'
import fc from 'fast-check'
import { splitWords, UnfinishedLine } from '../../../../src/base/lib/words.ts'
import { statusSubcommand } from '../../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { tableOf } from '../../../../src/tools/cli/core/completion.ts'
import { helpSubcommand } from '../../../../src/tools/cli/core/help-subcommand.ts'
import { HistoryFile, historyLinesMax, historyPath } from '../../../../src/tools/cli/core/history-file.ts'
import { completeLine } from '../../../../src/tools/cli/core/line-completion.ts'
import { promptSubcommand } from '../../../../src/tools/cli/core/prompt.ts'
import type { Shell, Subcommand } from '../../../../src/tools/cli/core/shell.ts'
import { devAddNodeSubcommand } from '../../../../src/tools/cli/dev/add-node.ts'
import { devStartSubcommand } from '../../../../src/tools/cli/dev/start.ts'
import { getSubcommand } from '../../../../src/tools/cli/keys/get.ts'
import { setSubcommand } from '../../../../src/tools/cli/keys/set.ts'
import {
  count,
  type FakeNode,
  type FakeResponses,
  fakeNode,
  fakeShell,
  rejection,
  statusOf,
  success,
  value,
} from '../fake-cluster.ts'

const subcommands: readonly Subcommand[] = [
  ...[setSubcommand, getSubcommand, statusSubcommand, devStartSubcommand, devAddNodeSubcommand],
  helpSubcommand(() => subcommands),
  promptSubcommand(() => subcommands),
]
const folder = mkdtempSync(join(tmpdir(), 'roundhouse-prompt-'))
const open: FakeNode[] = []
after(() => {
  for (const node of open) node.close()
  rmSync(folder, { recursive: true })
})
const deadlineMs = 10_000
const [ctrlC, ctrlD, enter, tab, up] = ['\x03', '\x04', '\r', '\t', '\x1b[A']

async function start(responses: FakeResponses): Promise<FakeNode> {
  const node = await fakeNode(responses)
  open.push(node)
  return node
}

/** Simulates a user at a terminal. */
class TerminalUser {
  readonly ended: Promise<number>
  private readonly keys = new PassThrough()
  private screen = ''
  private seen = 0

  constructor(
    node: FakeNode,
    env: Record<string, string> = { ROUNDHOUSE_HISTORY: '' },
    args: readonly string[] = [],
  ) {
    const output = Object.assign(new PassThrough(), { isTTY: true, columns: 100, rows: 40 })
    output.setEncoding('utf8')
    output.on('data', (text: string) => {
      this.screen += text
    })
    const stream = output as unknown as NodeJS.WriteStream
    const terminal = {
      isTerminal: true,
      columns: 100,
      stream,
      write: (data: string | Uint8Array) => void output.write(data),
    }
    const shell: Shell = {
      ...fakeShell({ ROUNDHOUSE_NODE: node.address, NO_COLOR: '1', ...env }),
      stdin: { isTerminal: true, stream: this.keys },
      stdout: terminal,
      stderr: terminal,
    }
    this.ended = runCli(args, shell, subcommands)
  }

  type(text: string): void {
    this.keys.write(text)
  }

  /** Waits for `wanted` to appear, and returns the output since the last call. */
  async sees(wanted: string | RegExp): Promise<string> {
    const deadline = Date.now() + deadlineMs
    for (;;) {
      const update = this.screen.slice(this.seen)
      const found = typeof wanted === 'string' ? update.indexOf(wanted) : update.search(wanted)
      if (found !== -1) {
        this.seen = this.screen.length
        return update
      }
      if (Date.now() > deadline) assert.fail(`not seen: ${wanted}; the screen has ${JSON.stringify(update)}`)
      await new Promise(resolve => setTimeout(resolve, 5))
    }
  }

  async enter(line: string, wanted: string | RegExp): Promise<string> {
    this.type(line + enter)
    return await this.sees(wanted)
  }
}

describe('the prompt', () => {
  it('opens when roundhouse has no arguments in a terminal, and runs commands and subcommands in one session', async () => {
    const node = await start({
      command: ({ command }) =>
        command === 'GET' ? value('hello') : command === 'SET' ? success(true) : count(3n),
      status: () => statusOf({ n1: 'a:1' }),
    })
    const user = new TerminalUser(node)
    await user.sees('roundhouse> ')
    await user.enter('SET greeting "hello world" EX 5', 'OK\n')
    await user.enter('get greeting', 'hello\n')
    await user.enter("incrby 'n 1' -5", '(integer) 3\n')
    await user.enter('set k v --ex 7', 'OK\n')
    await user.enter('status', /cluster c1, epoch 5/)
    user.type(ctrlD)
    assert.equal(await user.ended, 0)
    assert.deepEqual(
      node.requests.map(({ command, key, args }) => [command, key, ...args.map(String)]),
      [
        ['SET', 'greeting', 'hello world', 'EX', '5'],
        ['GET', 'greeting'],
        ['INCRBY', 'n 1', '-5'],
        ['SET', 'k', 'v', 'EX', '7'],
      ],
    )
    const [set, , incr] = node.requests
    assert.ok(set!.sequence > 0n && incr!.sequence > 0n && incr!.sequence !== set!.sequence)
  })

  it('continues after invalid input and errors', async () => {
    const node = await start({
      command: () => rejection(status.FAILED_PRECONDITION, 'WRONG_TYPE', 'WRONGTYPE it is a hash'),
    })
    const user = new TerminalUser(node)
    await user.sees('roundhouse> ')
    await user.enter('stauts', '"stauts" is not a command or a subcommand: did you mean status?')
    await user.enter('SET k "v', 'unclosed "')
    await user.enter('INCR user', 'error: WRONGTYPE it is a hash\n')
    await user.enter('set k - --nx', 'standard input is in use by the prompt')
    await user.enter('prompt', '"prompt" is not a command or a subcommand')
    await user.enter('help HGETALL', 'Usage: roundhouse run HGETALL key')
    await user.enter('exit', '')
    assert.equal(await user.ended, 0)
  })

  it('clears the line or stops the running command on Ctrl-C', async () => {
    const node = await start({ command: ({ key }) => (key === 'slow' ? 'silence' : value('fast')) })
    const user = new TerminalUser(node)
    await user.sees('roundhouse> ')
    user.type(`SET half a li${ctrlC}`)
    await user.sees('^C')
    await user.enter('GET k', 'fast\n')
    user.type(`GET slow${enter}`)
    while (!node.requests.some(({ key }) => key === 'slow'))
      await new Promise(resolve => setTimeout(resolve, 5))
    user.type(ctrlC)
    await user.sees('interrupted\n')
    await user.enter('GET k', 'fast\n')
    user.type(ctrlD)
    assert.equal(await user.ended, 0)
    assert.deepEqual([...new Set(node.requests.map(({ command }) => command))], ['GET'])
  })

  it('warns that an interrupted write may have been applied', async () => {
    const node = await start({ command: () => 'silence' })
    const user = new TerminalUser(node)
    await user.sees('roundhouse> ')
    user.type(`SET k v${enter}`)
    while (node.requests.length === 0) await new Promise(resolve => setTimeout(resolve, 5))
    user.type(ctrlC)
    await user.sees('outcome unknown')
    user.type(ctrlD)
    await user.ended
  })

  it('completes with Tab', async () => {
    const node = await start({ command: () => count(9n) })
    const user = new TerminalUser(node)
    await user.sees('roundhouse> ')
    user.type(`hexi${tab}`)
    await user.sees('sts ')
    await user.enter('h f', '(integer) 9\n')
    assert.equal(node.requests[0]!.command, 'HEXISTS')
    user.type(ctrlC + ctrlD)
    await user.ended
  })

  it('saves its history, except for lines that start with a space', async () => {
    const node = await start({ command: ({ key }) => value(`<${key}>`) })
    const path = join(folder, 'state', 'roundhouse', 'history')
    const first = new TerminalUser(node, { XDG_STATE_HOME: join(folder, 'state') })
    await first.sees('roundhouse> ')
    await first.enter('GET one', '<one>')
    await first.enter(' GET secret', '<secret>')
    first.type(ctrlD)
    await first.ended
    assert.equal(readFileSync(path, 'utf8'), 'GET one\n')
    assert.equal(statSync(path).mode & 0o777, 0o600)
    const second = new TerminalUser(node, { XDG_STATE_HOME: join(folder, 'state') })
    await second.sees('roundhouse> ')
    await second.enter(up, '<one>')
    second.type(ctrlD)
    await second.ended
  })

  it('runs piped input line by line without a prompt, and exits with the status of the last failure', async () => {
    const node = await start({
      command: ({ key }) =>
        key === 'bad' ? rejection(status.FAILED_PRECONDITION, 'WRONG_TYPE', 'WRONGTYPE no') : value(key),
    })
    const run = async (text: string | Buffer) => {
      const input = new PassThrough()
      input.end(text)
      const shell = fakeShell({ ROUNDHOUSE_NODE: node.address }, false, input)
      const stdin = { ...shell.stdin, isPiped: true }
      const code = await runCli([], { ...shell, stdin }, subcommands)
      return [code, shell.stdout.text(), shell.stderr.text()]
    }
    assert.deepEqual(await run('GET a\n\n# a comment\nGET b'), [0, 'a\nb\n', ''])
    assert.deepEqual(await run('GET bad\nGET b\n'), [1, 'b\n', 'error: WRONGTYPE no\n'])
    assert.deepEqual(await run('GET a\nexit\nGET b\n'), [0, 'a\n', ''])
    assert.equal((await run('nonsense\n'))[0], 2)
    assert.deepEqual(await run(Buffer.from('\ufeffGET é\r\nGET b\r\n', 'utf16le')), [0, 'é\nb\n', ''])
    assert.match(
      String(await run(Buffer.from('GET a\nGET é', 'latin1'))),
      /^2,a\n,error: line 2 is not UTF-8/,
    )
  })

  it('exits on a signal, whatever it is waiting for', async () => {
    const node = await start({ command: () => 'silence' })
    const input = new PassThrough()
    const shell = fakeShell({ ROUNDHOUSE_NODE: node.address }, false, input)
    const ended = runCli(['prompt'], shell, subcommands)
    input.write('GET a\nGET b\n')
    while (node.requests.length === 0) await new Promise(resolve => setTimeout(resolve, 5))
    shell.controller.abort()
    assert.equal(await ended, 130)
    assert.equal(shell.stderr.text(), 'interrupted\n')
    assert.equal(node.requests.length, 1)
  })

  it('is replaced by help without a terminal', async () => {
    const shell = fakeShell()
    assert.equal(await runCli([], shell, subcommands), 0)
    assert.match(shell.stdout.text(), /^roundhouse: a sharded/)
  })

  it('passes its nodes to subcommands', async () => {
    const node = await start({ command: () => value('x'), status: () => statusOf({ n1: 'a:1' }) })
    const nowhere = await start({})
    const user = new TerminalUser(nowhere, { ROUNDHOUSE_HISTORY: '' }, ['prompt', '--node', node.address])
    await user.sees('roundhouse> ')
    await user.enter('GET k', 'x\n')
    await user.enter('status', 'cluster c1')
    user.type(ctrlD)
    await user.ended
    assert.equal(nowhere.requests.length, 0)
  })
})

describe('completion at the prompt', () => {
  const offers = (line: string) => completeLine(tableOf(subcommands), line)

  it('offers subcommands and commands in the case that was typed', () => {
    assert.deepEqual(offers('HG'), [['HGET', 'HGETALL', 'HGETDEL', 'HGETEX'], 'HG'])
    assert.deepEqual(offers('hg'), [['hget', 'hgetall', 'hgetdel', 'hgetex'], 'hg'])
    assert.deepEqual(offers('stat'), [['status '], 'stat'])
    assert.deepEqual(offers('dev '), [['start', 'add-node'], ''])
    assert.deepEqual(offers('exi'), [['exists', 'exit'], 'exi'])
  })

  it('offers options, their values and help topics', () => {
    assert.deepEqual(offers('set k v --e'), [['--ex '], '--e'])
    assert.deepEqual(offers('status -o '), [['text', 'json'], ''])
    assert.deepEqual(offers('help HGETA'), [['HGETALL '], 'HGETA'])
    assert.deepEqual(offers('GET some'), [[], 'some'])
    assert.deepEqual(offers('nonsense x'), [[], 'x'])
  })
})

describe('words of a line', () => {
  it('are quoted as in a shell', () => {
    assert.deepEqual(splitWords(`  SET  k "two words" 'it "is"' a\\ b "say \\"x\\" \\\\ \\n" '' x'y'"z"`), [
      ...['SET', 'k', 'two words', 'it "is"', 'a b', 'say "x" \\ \\n', '', 'xyz'],
    ])
    assert.deepEqual(splitWords(' \t '), [])
    for (const line of ['"', "a 'b", 'a\\']) assert.throws(() => splitWords(line), UnfinishedLine)
  })

  it('can consist of more pieces than one increment joins', () => {
    assert.deepEqual(splitWords(`a ${'b\\ '.repeat(10_000)} ${"''".repeat(10_000)}`), [
      'a',
      'b '.repeat(10_000),
      '',
    ])
  })

  it('survive single quoting with any content', () => {
    const quoted = (word: string) => `'${word.replaceAll("'", "'\\''")}'`
    fc.assert(
      fc.property(fc.array(fc.string()), words => {
        assert.deepEqual(splitWords(words.map(quoted).join(' ')), words)
      }),
    )
  })
})

describe('a history file', () => {
  it('is located by environment variables or in the home directory, or is disabled', () => {
    assert.equal(historyPath({}, '/home/ada'), '/home/ada/.roundhouse_history')
    assert.equal(historyPath({ XDG_STATE_HOME: '/state' }, '/home/ada'), '/state/roundhouse/history')
    assert.equal(historyPath({ XDG_STATE_HOME: '/state', ROUNDHOUSE_HISTORY: '/h' }, '/home/ada'), '/h')
    assert.equal(historyPath({ ROUNDHOUSE_HISTORY: '' }, '/home/ada'), null)
    assert.equal(historyPath({}, ''), null)
  })

  it('is private, lists the newest line first, and has no consecutive duplicates', () => {
    const path = join(folder, 'history')
    const history = new HistoryFile(path)
    assert.deepEqual(history.load(), [])
    for (const line of ['a', 'a', 'b', '  ', ' hidden', 'a']) history.add(line)
    assert.equal(readFileSync(path, 'utf8'), 'a\nb\na\n')
    chmodSync(path, 0o644)
    assert.deepEqual(new HistoryFile(path).load(), ['a', 'b', 'a'])
    assert.equal(statSync(path).mode & 0o777, 0o600)
  })

  it('has a size limit', () => {
    const path = join(folder, 'long')
    const lines = Array.from({ length: 2 * historyLinesMax + 1 }, (_, index) => `line ${index}`)
    writeFileSync(path, `${lines.join('\n')}\n`)
    assert.equal(new HistoryFile(path).load()[0], `line ${2 * historyLinesMax}`)
    assert.equal(readFileSync(path, 'utf8').trimEnd().split('\n').length, historyLinesMax)
    assert.ok(!existsSync(`${path}.new`))
  })
})
