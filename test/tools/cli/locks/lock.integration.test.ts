import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { Interrupted } from '../../../../src/tools/cli/core/shell.ts'
import { delSubcommand } from '../../../../src/tools/cli/keys/del.ts'
import { lockSubcommand } from '../../../../src/tools/cli/locks/lock.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { type SharedCluster, sharedCluster } from '../../../support/shared-cluster.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { fakeShell } from '../fake-cluster.ts'

describe('lock and del in the CLI', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-lock-'))
  let cluster: SharedCluster
  let client: Client
  before(async () => {
    cluster = await sharedCluster({ nodes: 1, shardCount: 2 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    await client.destroy()
    rmSync(directory, { recursive: true })
  })

  const env = () => ({ ROUNDHOUSE_NODE: cluster.addresses[0]!, PATH: process.env.PATH!, D: directory })
  const read = (name: string) =>
    existsSync(join(directory, name)) ? readFileSync(join(directory, name), 'utf8') : ''

  const start = (...args: string[]) => startIn(false, args)

  function startIn(isTerminal: boolean, args: string[]) {
    const controller = new AbortController()
    const fake = fakeShell(env())
    const shell = { ...fake, stdin: { ...fake.stdin, isTerminal }, signal: controller.signal }
    const exit = runCli(args, shell, [lockSubcommand, delSubcommand])
    return { exit, controller, out: () => fake.stdout.text(), err: () => fake.stderr.text() }
  }

  /** A script whose child ignores SIGTERM, and writes its process ID to a file. */
  const stubborn = (file: string) => [
    'sh',
    '-c',
    `sh -c 'trap "" TERM; echo $$ >"$D/${file}"; exec sleep 60'; true`,
  ]

  async function pidIn(file: string): Promise<number> {
    await until('the command runs', () => read(file).endsWith('\n'))
    return Number(read(file))
  }

  /** An orphan stays a zombie where nothing reaps it, as in a container. */
  function hasEnded(pid: number): boolean {
    try {
      process.kill(pid, 0)
      return process.platform === 'linux' && / Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'))
    } catch {
      return true
    }
  }

  it('runs commands one at a time, with rising tokens', async () => {
    const script = 'echo $ROUNDHOUSE_LOCK_TOKEN >>"$D/log"; sleep 0.1; echo $ROUNDHOUSE_LOCK_TOKEN >>"$D/log"'
    const exits = [1, 2, 3].map(() => start('lock', 'turns', '--', 'sh', '-c', script).exit)
    assert.deepEqual(await Promise.all(exits), [0, 0, 0])
    const tokens = read('log').trim().split('\n').map(Number)
    assert.deepEqual([tokens, new Set(tokens).size], [tokens.toSorted((a, b) => a - b), 3])
    assert.equal(await client.get('lock:turns'), null)
  })

  it('passes the arguments on unchanged, and returns the status of the command', async () => {
    const args = ['--help', '--box', '-1,2', '"quoted"', '007', '', '--', 'a b']
    const script = 'printf "%s\\n" "$@" >"$D/args"; exit 7'
    for (const ttl of [['--ttl', '20s'], ['--ttl=20s']]) {
      assert.equal(await start('lock', 'args', ...ttl, '--', 'sh', '-c', script, 'sh', ...args).exit, 7)
      assert.equal(read('args'), `${args.join('\n')}\n`)
    }
    assert.equal(await start('lock', 'args', '--', 'sh', '-c', 'kill -9 $$').exit, 137)
    const missing = start('lock', 'args', '--', 'no-such-program')
    assert.equal(await missing.exit, 127)
    assert.match(missing.err(), /cannot run no-such-program/)
    assert.equal(await client.get('lock:args'), null)
  })

  it('does not run the command if the lock stays taken, or if the line is invalid', async () => {
    const held = await client.lock('taken')
    const touch = ['--', 'sh', '-c', 'echo >"$D/ran"']
    for (const wait of ['0', '100ms'])
      assert.equal(await start('lock', 'taken', '--wait', wait, ...touch).exit, 75)
    const waiter = start('lock', 'taken', ...touch)
    waiter.controller.abort(new Interrupted(15))
    assert.equal(await waiter.exit, 143)
    for (const line of [
      ['taken'],
      ['', ...touch],
      ['x', '--ttl', '1ms', ...touch],
      ['x', '--wait', 'long', ...touch],
    ])
      assert.equal(await start('lock', ...line).exit, 2, line.join(' '))
    assert.equal(read('ran'), '')
    await held.release()
  })

  for (const isTerminal of [false, true]) {
    const where = isTerminal ? 'in a terminal' : 'in a script'

    it(`stops the command and its children when the lock is lost, ${where}`, async () => {
      const holder = startIn(isTerminal, ['lock', 'lost', '--ttl', '3s', '--', ...stubborn(`lost ${where}`)])
      const pid = await pidIn(`lost ${where}`)
      await client.del('lock:lost')
      assert.equal(await holder.exit, 75)
      assert.match(holder.err(), /"lock:lost" was lost.*the command was stopped/)
      await until('the child has ended', () => hasEnded(pid))
    })

    it(`leaves no child running if a signal has ended the command, ${where}`, async () => {
      const holder = startIn(isTerminal, ['lock', 'ended', '--', ...stubborn(`ended ${where}`)])
      const pid = await pidIn(`ended ${where}`)
      holder.controller.abort(new Interrupted(15))
      assert.equal(await holder.exit, 143)
      await until('the child has ended', () => hasEnded(pid))
    })
  }

  it('passes a signal on, and holds the lock until the command has ended', async () => {
    const cleanUp = 'echo >"$D/signaled"; until [ -e "$D/go" ]; do sleep 0.05; done; exit 0'
    const script = `trap '${cleanUp}' TERM; echo $$ >"$D/slow"; sleep 60 & wait`
    const holder = start('lock', 'slow', '--', 'sh', '-c', script)
    await pidIn('slow')
    holder.controller.abort(new Interrupted(15))
    await until('it has the signal', () => read('signaled') !== '')
    assert.equal(await client.tryLock('slow'), null)
    assert.equal(await start('lock', 'other', '--', 'sh', '-c', 'echo >"$D/go"').exit, 0)
    assert.equal(await holder.exit, 143)
    assert.equal(await client.get('lock:slow'), null)
  })

  it('suspends the command with itself, and does not leave it running if it is killed', async () => {
    const args = [programPath(), 'lock', 'killed', '--', ...stubborn('killed')]
    const holder = spawn(process.execPath, args, { env: env(), stdio: 'ignore' })
    const isStopped = (pid: number) => / T /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'))
    try {
      const pid = await pidIn('killed')
      if (process.platform === 'linux') {
        holder.kill('SIGTSTP')
        await until('both are stopped', () => isStopped(pid) && isStopped(holder.pid!))
        holder.kill('SIGCONT')
        await until('the child continues', () => !isStopped(pid))
      }
    } finally {
      holder.kill('SIGKILL')
    }
    await until('the child has ended', () => hasEnded(Number(read('killed'))))
  })

  it('deletes keys of any type, and counts those that existed', async () => {
    await client.set('a', '1')
    await client.hset('b', { f: 1 })
    await client.set('a*', '1')
    const pattern = start('del', 'a*', '-o', 'json')
    assert.equal(await pattern.exit, 0)
    assert.match(pattern.out(), /"outcome": ?"applied"/)
    const several = start('del', 'a', 'b', 'missing')
    assert.equal(await several.exit, 0)
    assert.match(several.out(), /^(\(integer\) )?2\n$/)
    assert.equal(await client.exists('a', 'b', 'a*'), 0)
    assert.equal(await start('del').exit, 2)
  })
})
