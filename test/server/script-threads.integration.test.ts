/** Real threads on real state, without a cluster. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import type { Worker } from 'node:worker_threads'
import { RoundhouseError } from '../../src/base/errors.ts'
import { emptyBytes, fromLatin1, toLatin1 } from '../../src/base/lib/bytes.ts'
import type { Clock } from '../../src/base/lib/clock.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import type { Effects, Job, LongJob, ReadJob } from '../../src/core/commands/effects/job.ts'
import { runJob } from '../../src/core/commands/effects/runner.ts'
import { encodeEnvelope, type Operation } from '../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { finishedIn } from '../../src/core/commands/scripts/outcome.ts'
import { requestArgs } from '../../src/core/commands/scripts/request.ts'
import { decodeResult } from '../../src/core/commands/shared/entry-result.ts'
import { commands } from '../../src/core/commands/table.ts'
import type { ThreadData } from '../../src/server/script-threads/messages.ts'
import { poolLimits, ThreadPool } from '../../src/server/script-threads/pool.ts'
import { threadLimits } from '../../src/server/script-threads/thread.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { until } from '../wire/grpc/harness.ts'

const timeoutMs = 12_345
/** The pending timers with their durations. None fires by itself. */
const timers = new Map<() => void, number>()
const clock = {
  now: () => 0,
  after(ms, run) {
    timers.set(run, ms)
    return () => void timers.delete(run)
  },
} as Clock
const timersOf = (ms: number) => [...timers].filter(([, each]) => each === ms).map(([run]) => run)
/** A run that waits for a thread has the same timer as one that has started. */
const started = (count = 1) =>
  until(
    'the runs start',
    () => timersOf(timeoutMs).length === count && timersOf(poolLimits.startMsMax).length === 0,
    60_000,
  )

const directory = mkdtempSync(join(tmpdir(), 'script-threads-'))
const state = new LmdbStateStore({ directory, replicasMax: 8, isTemporary: true })
/** This is enough for two threads. */
const memoryBytesMax = 160 * 2 ** 20
const pool = new ThreadPool({ state, clock, log: silentLogger, timeoutMs, memoryBytesMax })
after(async () => {
  await pool.close()
  await state.close()
  rmSync(directory, { recursive: true })
})

const rows = state.open(1)
const machine = new StateMachine(rows, commands)
let index = 0
const checkpoint = () => rows.checkpoint({ index, term: 1, configuration: emptyBytes })

function command(line: string): Operation {
  const [name, ...words] = line.split(' ')
  return { command: name!, args: words.map(fromLatin1) }
}

function script(source: string): Operation {
  const args = requestArgs({
    routingKey: fromLatin1('k'),
    script: fromLatin1(source),
    form: 'body',
    keys: [],
    args: [],
    isReadOnly: false,
    isAllOrNothing: false,
    shardCount: 1,
    caller: 1,
    grants: null,
  })
  return { command: 'SCRIPT.RUN', args }
}

const jobOf = (...operations: Operation[]): Job => ({
  operations,
  isIndependent: true,
  database: 0,
  level: 5,
  revision: index + 1,
  term: 1,
  nowMs: 1_000,
  logClockMs: 1_000,
  isOutOfSpace: false,
})

const start = (job: LongJob, done: (outcome: Effects | RoundhouseError) => void) =>
  pool.start({ group: 0, replica: 1, rows, job }, done)

const readOf = (operation: Operation): ReadJob => ({ operations: [operation], database: 0, wallNowMs: 1_000 })

const finish = (job: LongJob) =>
  new Promise<Effects>((resolve, reject) => {
    start(job, outcome => (outcome instanceof Error ? reject(outcome) : resolve(outcome)))
  })

function apply(...operations: Operation[]): void {
  machine.apply(++index, encodeEnvelope({ timestampMs: 1_000, session: null, operations, level: 5 }))
}

const run = (...operations: Operation[]) => finish(jobOf(...operations))

async function assertSameEffects(...operations: Operation[]): Promise<void> {
  const expected = runJob(rows, commands, jobOf(...operations), { check() {}, reserve() {} })
  assert.deepEqual(await run(...operations), expected)
}

const endless = script("redis.call('set', 'k', redis.call('dbsize')) while true do end")
const short = script("return redis.call('incr', 'n')")

describe('script threads', () => {
  it('compute the same effects as the main thread, whatever has been checkpointed', async () => {
    const random = new Prng(47)
    const forms =
      'RPUSH l ?,LPOP l,SADD s ?,SREM s ?,HSET h ? ?,HDEL h ?,ZADD z ? ?,ZREM z ?,SET k? ?,DEL k?'.split(',')
    const randomCommand = () =>
      command(forms[random.below(forms.length)]!.replaceAll('?', () => `${random.below(50)}`))
    const readAll = script(`local call = redis.call
      return {call('keys', '*'), call('lrange', 'l', 0, -1), call('smembers', 's'), call('hgetall', 'h'), call('scard', 's'),
        call('zunionstore', 'u', 2, 'z', 's'), call('lrem', 'l', 0, 7), call('del', 'h'), math.random(1000)}`)
    for (let round = 0; round < 40; round++) {
      for (let i = random.below(80); i > 0; i--) apply(randomCommand())
      const committing = random.below(3) === 0 ? checkpoint() : null
      await assertSameEffects(randomCommand(), readAll, randomCommand(), readAll)
      await committing
    }
  })

  it('fail a script at the timeout, and run the next', async () => {
    const failing = assert.rejects(
      run(endless),
      /nothing was changed: it ran for longer than --script-timeout/,
    )
    await started()
    timersOf(timeoutMs)[0]!()
    await failing
    await assertSameEffects(short)
  })

  it('kill the scripts that are running, and those that wait for a thread', async () => {
    const killed = [1, 2, 3].map(() => assert.rejects(run(endless), { code: 'SCRIPT_KILLED' }))
    await started(3)
    assert.equal(pool.stats().long_runs_active, 3)
    assert.equal(pool.killScripts(), 3)
    await Promise.all(killed)
    assert.equal(pool.killScripts(), 0)
    await Promise.all([assertSameEffects(short), assertSameEffects(short)])
  })

  it('reject a job that has waited too long for a thread', async () => {
    const cancels = [1, 2].map(() => start(jobOf(endless), () => assert.fail('a canceled run ended')))
    await started(2)
    const rejected = assert.rejects(run(short), { code: 'OVERLOADED' })
    timersOf(timeoutMs).at(-1)!()
    await rejected
    for (const cancel of cancels) cancel()
    await Promise.all([assertSameEffects(short), assertSameEffects(short)])
  })

  it('limit neither the wait nor the run of a bounded job', async () => {
    const cancels = [1, 2].map(() => start(jobOf(endless), () => assert.fail('a canceled run ended')))
    await started(2)
    const job = readOf(command('HGETALL h'))
    const read = new Promise(resolve =>
      pool.start({ group: 0, replica: 1, rows, job, isBounded: true }, resolve),
    )
    assert.equal(timersOf(timeoutMs).length, 2)
    for (const cancel of cancels) cancel()
    assert.deepEqual(await read, await finish(job))
  })

  it('leave a thread to the writes, however many reads wait', async () => {
    const read = readOf({ ...script('while true do end'), command: 'SCRIPT.READ' })
    const killed = [1, 2, 3].map(() => assert.rejects(finish(read), { code: 'SCRIPT_KILLED' }))
    await assertSameEffects(short)
    pool.killScripts()
    await Promise.all(killed)
    await Promise.all([assertSameEffects(short), assertSameEffects(short)])
  })

  it('serve the reads of clients in turn', async () => {
    const clients = { greedy: {}, quiet: {} }
    const served: string[] = []
    for (const name of ['greedy', 'greedy', 'greedy', 'quiet'] as const) {
      const job = readOf(command('DBSIZE'))
      pool.start({ group: 0, replica: 1, rows, job, client: clients[name] }, () => void served.push(name))
    }
    await until('all are served', () => served.length === 4, 60_000)
    assert.deepEqual(served, ['greedy', 'quiet', 'greedy', 'greedy'])
  })

  it('serve a read after the writes that came before it, however many follow', async () => {
    const served: string[] = []
    const write = () =>
      start(jobOf(short), () => {
        if (served.push('write') < 20) write()
      })
    for (let i = 0; i < 3; i++) write()
    start(readOf(command('DBSIZE')), () => void served.push('read'))
    await until('all are served', () => pool.stats().long_runs_active === 0, 60_000)
    // One thread can finish several writes while the other starts.
    assert.ok(served.includes('read') && served.at(-1) === 'write', `${served}`)
  })

  it('take the snapshot of a read when it is ready, and serve others if that takes long', async () => {
    const ready: (() => void)[] = []
    const served: string[] = []
    const job = readOf(command('DBSIZE'))
    const whenReady = (run: () => void) => (ready.push(run) > 1 ? run() : undefined)
    pool.start({ group: 0, replica: 1, rows, job, whenReady }, () => void served.push('unready'))
    start(job, () => void served.push('other'))
    assert.equal(timersOf(poolLimits.startMsMax).length, 0)
    timersOf(poolLimits.readyMs)[0]!()
    await until('the other is served', () => served.length === 1, 60_000)
    ready[0]!()
    await until('both are served', () => served.length === 2, 60_000)
    assert.deepEqual(served, ['other', 'unready'])
  })

  it('run only as many bounded reads at once as fit with the largest reply', async t => {
    for (const count of [1, 2]) {
      const memoryBytesMax = (count + 0.5) * poolLimits.bytesPerRead
      const wide = new ThreadPool({ state, clock, log: silentLogger, timeoutMs, memoryBytesMax })
      t.after(() => wide.close())
      let [started, served] = [0, 0]
      const checkRows = () => {
        started++
        return null
      }
      const job = readOf(command('DBSIZE'))
      for (let i = 0; i < 3; i++)
        wide.start({ group: 0, replica: 1, rows, job, isBounded: true, checkRows }, () => served++)
      assert.equal(started, count)
      await until('all are served', () => served === 3, 60_000)
      await wide.close()
    }
  })

  it('read the rows of one moment while writes and checkpoints continue', async () => {
    const setBoth = (value: number) => apply(command(`MSET {r}a ${value} {r}b ${value}`))
    const slowly = script(`local first = redis.call('get', '{r}a')
      for i = 1, 3e7 do end
      return first .. redis.call('get', '{r}b')`)
    for (const isCheckpointed of [true, false]) {
      setBoth(1)
      if (isCheckpointed) await checkpoint()
      let effects: Effects | undefined
      const reading = finish(readOf({ ...slowly, command: 'SCRIPT.READ' })).then(each => (effects = each))
      for (let value = 2; effects === undefined; value++) {
        setBoth(value)
        await checkpoint()
      }
      const result = decodeResult((await reading).result)
      assert.ok(result.kind === 'replies')
      const { value } = finishedIn(result.replies[0]!)
      assert.equal(value.kind === 'bulk' && toLatin1(value.value), '11')
    }
  })

  it('end a run whose rows are not whole when it gets its thread', async () => {
    const error = new RoundhouseError('NOT_READY', { why: 'a test' })
    const cancels = [1, 2].map(() => start(jobOf(endless), () => assert.fail('a canceled run ended')))
    const run = { group: 0, replica: 1, rows, job: readOf(command('LPOS l 1')), checkRows: () => error }
    const ended = new Promise(resolve => pool.start(run, resolve))
    for (const cancel of cancels) cancel()
    assert.equal(await ended, error)
    await Promise.all([assertSameEffects(short), assertSameEffects(short)])
  })

  it('do not kill a command, and do not report a canceled run', async () => {
    const removing = run(command('LREM l 0 1'))
    assert.equal(pool.killScripts(), 0)
    await removing
    const cancels = [1, 2, 3].map(() => start(jobOf(endless), () => assert.fail('a canceled run ended')))
    await started(3)
    for (const cancel of cancels) cancel()
    await assertSameEffects(short)
  })

  it('fail only the run that takes the most memory, in Lua or in rows', async () => {
    const neighbor = assert.rejects(run(endless), { code: 'SCRIPT_KILLED' })
    const large = "local large, all = ('x'):rep(1e3):rep(1e3), {}"
    for (const step of ['all[i] = large .. i', "redis.call('set', i, large)"]) {
      const source = `${large} for i = 1, 1000 do ${step} end`
      await assert.rejects(run(script(source)), /nothing was changed: it needs too much memory/)
    }
    assert.equal(pool.killScripts(), 1)
    await neighbor
  })

  it('fail one call if it has a fault, if its thread dies, or if its thread must be terminated', async () => {
    // LMDB can abort the process if its thread is terminated during a call. A run first measures its memory once it has opened its rows.
    const spinning = script('while true do end')
    const { usages } = (pool as unknown as { threads: { data: ThreadData }[] }).threads[0]!.data
    const isSpinning = () =>
      started().then(() => until('the script runs', () => usages.some(each => each > 0)))
    await assert.rejects(run(command('NO.SUCH.COMMAND')), /NO.SUCH.COMMAND stopped.*failed unexpectedly/)
    for (const retire of timersOf(threadLimits.idleMs)) retire()

    const worker = new Promise<Worker>(resolve => process.once('worker', resolve))
    const dying = assert.rejects(run(spinning), /script stopped.*failed unexpectedly/)
    await isSpinning()
    await (await worker).terminate()
    await dying

    const cancel = start(jobOf(spinning), () => assert.fail('a canceled run ended'))
    await isSpinning()
    cancel()
    timersOf(threadLimits.stopMs).at(-1)!()
    await Promise.all([assertSameEffects(short), assertSameEffects(short), checkpoint()])
    // This would wait forever for a view that was not released.
    await state.destroy(1)
  })
})
