import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { connectionOptions } from '../../../../src/tools/cli/core/connection.ts'
import { type Input, Interrupted, type Subcommand } from '../../../../src/tools/cli/core/shell.ts'
import { fakeShell } from '../fake-cluster.ts'

/** Runs a command line against a subcommand that only records its input. */
async function parse(
  args: readonly string[],
  subcommand: Partial<Subcommand> = {},
): Promise<{ code: number; input: Input | undefined; out: string; err: string }> {
  const shell = fakeShell()
  let input: Input | undefined
  const probe: Subcommand = {
    path: ['put'],
    summary: 'Put something somewhere',
    positionals: [
      { name: 'key', kind: 'required', describe: 'the key' },
      { name: 'value', kind: 'required', describe: 'the value' },
    ],
    options: {
      node: { kind: 'list', alias: 'n', describe: 'where' },
      fast: { kind: 'boolean', describe: 'quickly' },
      output: { kind: 'text', alias: 'o', describe: 'how', choices: ['text', 'json'] },
    },
    examples: [['put a b', 'puts b under a']],
    run: given => {
      input = given
      return Promise.resolve(0)
    },
    ...subcommand,
  }
  const code = await runCli(args, shell, [probe])
  return { code, input, out: shell.stdout.text(), err: shell.stderr.text() }
}

describe('a command line', () => {
  it('keeps positionals as they were written', async () => {
    for (const text of ['007', '1e3', '0x10', '-5', '', '"quoted"', "'x'", 'true', 'a b', 'ключ']) {
      assert.deepEqual((await parse(['put', text, 'v'])).input?.positionals, [text, 'v'])
    }
  })

  it('reports Ctrl-C as an interruption when Node.js wraps it in an AbortError', async () => {
    const run = () => sleep(0, 0, { signal: AbortSignal.abort(new Interrupted(2)) })
    const { code, err } = await parse(['put', 'k', 'v'], { run })
    assert.deepEqual({ code, err }, { code: 130, err: 'interrupted\n' })
  })

  it('accepts arguments that start with a dash after --', async () => {
    const { input } = await parse(['put', '--fast', '--', '-k', '--node'])
    assert.deepEqual(input?.positionals, ['-k', '--node'])
    assert.deepEqual(input?.options, { fast: true })
  })

  it('accepts long and short options in any position, and repeated list options', async () => {
    const { input } = await parse(['put', 'k', '-n', 'a:1', 'v', '--node', 'b:2', '-o', 'json'])
    assert.deepEqual(input?.positionals, ['k', 'v'])
    assert.deepEqual(input?.options, { node: ['a:1', 'b:2'], output: 'json' })
  })

  it('accepts any number of arguments for a variadic subcommand', async () => {
    const positionals = [
      { name: 'command', kind: 'required', describe: 'the command' },
      { name: 'args', kind: 'many', describe: 'its arguments' },
    ] as const
    assert.deepEqual((await parse(['put', 'PING'], { positionals })).input?.positionals, ['PING'])
    assert.deepEqual(
      (await parse(['put', 'SET', 'a', 'b', 'c'], { positionals })).input?.positionals.length,
      4,
    )
  })

  it('understands the value of a flag, or rejects it', async () => {
    const options = { fast: { kind: 'boolean', alias: 'f', describe: 'quickly' } } as const
    const run = (...flags: string[]) => parse(['put', 'k', ...flags, 'v'], { options })
    for (const flag of ['--fast=1', '--fast=yes', '--fast=True', '--fast=true', '-f=on', '-f1'])
      assert.deepEqual(
        (await run(flag)).input,
        { positionals: ['k', 'v'], options: { fast: true }, problems: [] },
        flag,
      )
    for (const flag of ['--fast=0', '--fast=No', '--fast=false', '--fast false', '-f=off'])
      assert.deepEqual((await run(...flag.split(' '))).input?.options, { fast: false }, flag)
    for (const flag of ['--fast=maybe', '--fast=', '--fast=2', '-f=y', '-f2', '--fast -f=0', '--help=me']) {
      const { code, input } = await run(...flag.split(' '))
      assert.deepEqual([code, input], [2, undefined], flag)
    }
    assert.match((await run('--fast=maybe')).err, /--fast: "maybe" is not true or false/)
    assert.match((await run('--help=1')).out, /^Usage: /m)
  })

  it('exits with 2 and lists all usage errors', async () => {
    const { code, err, input } = await parse([
      'put',
      'k',
      '--nod',
      'x',
      '-z',
      '--output',
      'xml',
      '--fast',
      '--fast',
    ])
    assert.equal(input, undefined)
    assert.equal(code, 2)
    assert.match(err, /unknown option --nod: did you mean --node\?/)
    assert.match(err, /unknown option -z/)
    assert.match(err, /--output: "xml" is not one of text, json/)
    assert.match(err, /^error: value is missing$/m)
    assert.match(err, /usage: roundhouse put key value \[options\]/)
  })

  it('is rejected for extra arguments or an option without its value', async () => {
    assert.match((await parse(['put', 'a', 'b', 'c'])).err, /unexpected argument "c"/)
    assert.match((await parse(['put', 'a', 'b', '--output'])).err, /--output needs a value/)
  })

  it('suggests a subcommand for one that does not exist', async () => {
    const { code, err } = await parse(['putt', 'a', 'b'])
    assert.equal(code, 2)
    assert.match(err, /unknown subcommand "putt": did you mean put\?/)
  })

  it('prints help without a subcommand, and for a subcommand its arguments and examples', async () => {
    const bare = await parse([])
    assert.equal(bare.code, 0)
    assert.match(bare.out, /^ {2}put +Put something somewhere$/m)
    assert.match(bare.out, /Exit status: 0 success/)
    const help = await parse(['put', '--help'])
    assert.equal(help.code, 0)
    assert.match(
      help.out,
      /Usage: roundhouse put key value \[options\][\s\S]*the key[\s\S]*--node[\s\S]*roundhouse put a b/,
    )
    assert.equal((await parse(['put', 'a', '-h'])).out, help.out)
  })

  it('wraps help at the width of the terminal', async () => {
    const describe = 'word '.repeat(60).trim()
    const options = { far: { kind: 'text', describe } } as const
    const { out } = await parse(['put', '--help'], { options, notes: describe })
    assert.ok(out.split('\n').every(line => line.length <= 100))
    assert.equal(out.match(/word/g)?.length, 120)
  })

  it('fills the paragraphs of notes, and keeps preformatted lines', async () => {
    const { out } = await parse(['put', '--help'], { notes: 'a\nb\nc\n\nd\n  e\n  f\ng\nh' })
    assert.ok(out.includes('\n\na b c\n\nd\n  e\n  f\ng h\n\n'), out)
  })

  it('omits argument descriptions from its errors', async () => {
    const { err } = await parse(['put'])
    assert.equal(
      err,
      'error: key is missing\nerror: value is missing\nusage: roundhouse put key value [options]\nhelp:  roundhouse put --help\n',
    )
  })

  it('suggests the equivalent of an option from another tool', async () => {
    const { code, err } = await parse(['put', 'a', 'b', '--server', 'h:1'], { options: connectionOptions })
    assert.equal(code, 2)
    assert.match(err, /unknown option --server: did you mean --node\?\n/)
    for (const other of ['--addr', '--host'])
      assert.match(
        (await parse(['put', 'a', 'b', other, 'h'], { options: connectionOptions })).err,
        /--node\?/,
      )
  })

  it('suggests `run` for a data command', async () => {
    assert.match(
      (await parse(['hset', 'a', 'b', 'c'])).err,
      /to run the command, use "roundhouse run HSET …"/,
    )
  })

  it('passes usage errors to a subcommand that reports them with its own', async () => {
    const { input } = await parse(['put', '--what', 'x', '--fast=perhaps'], { collectsErrors: true })
    assert.deepEqual(input?.options, { fast: 'perhaps' })
    assert.equal(input?.problems.length, 3)
  })

  it('exits with 1 and a stack trace if a subcommand crashes', async () => {
    const { code, err } = await parse(['put', 'a', 'b'], {
      run: () => Promise.reject(new TypeError('a bug')),
    })
    assert.equal(code, 1)
    assert.match(err, /TypeError: a bug[\s\S]*cli\.test\.[jt]s/)
  })
})

describe('a subcommand whose output closes', () => {
  /** The subcommand throws if it is aborted, and otherwise exits with status 75. */
  async function run(behavior: 'continue' | 'stop' | 'fail', code: string, when: 'early' | 'last') {
    const shell = fakeShell()
    const closed = new AbortController()
    const close = async () => closed.abort(Object.assign(new Error(code), { code }))
    const subcommand: Subcommand = {
      path: ['dump'],
      summary: 'Dump',
      whenOutputCloses: () => behavior,
      run: async (_, { signal }) => {
        if (when === 'early') await close()
        signal.throwIfAborted()
        return 75
      },
    }
    const stdout = { ...shell.stdout, closed: closed.signal, flushed: close }
    return [await runCli(['dump'], { ...shell, stdout }, [subcommand]), shell.stderr.text()]
  }

  it('keeps its own exit status, unless its output is endless', async () => {
    assert.deepEqual(await run('continue', 'EPIPE', 'early'), [75, ''])
    assert.deepEqual(await run('stop', 'EPIPE', 'early'), [0, ''])
  })

  it('fails if its output must be complete, even at the last write', async () => {
    const failure = [1, 'error: standard output is incomplete: its reader closed it\n']
    assert.deepEqual(await run('fail', 'EPIPE', 'early'), failure)
    assert.deepEqual(await run('fail', 'EPIPE', 'last'), failure)
  })

  it('fails on any other write error', async () => {
    for (const behavior of ['continue', 'stop'] as const)
      assert.deepEqual(await run(behavior, 'ENOSPC', 'last'), [
        1,
        'error: standard output is incomplete: ENOSPC\n',
      ])
  })
})
