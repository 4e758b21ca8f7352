import assert from 'node:assert/strict'
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, describe, it } from 'node:test'
import { isError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { ReplicaState } from '../../../src/cluster/shard/ports.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { decodeStored, encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { examineCrash } from '../../../src/storage/state/upkeep/crash-examination.ts'
import { ReadMarks, readMarks } from '../../../src/storage/state/upkeep/read-marks.ts'
import { type ScrubFinding, scrubState } from '../../../src/storage/state/upkeep/state-scrub.ts'
import { programArguments } from '../../support/program.ts'
import { fixedValue, rowAt, rowCount, rowKey } from './state-child.ts'

const root = mkdtempSync(join(tmpdir(), 'state-process-'))
const meta = (index: number) => ({ index, term: 1, configuration: fromUtf8('voters') })

interface Child {
  readonly process: ChildProcess
  readonly lines: unknown[]
  /** Resolves with the nth line, or with undefined if the child exits first. */
  line(n: number): Promise<unknown>
  readonly ended: Promise<number | NodeJS.Signals | null>
}

function start(args: readonly string[], env: NodeJS.ProcessEnv = {}, limit = ':'): Child {
  const entry = join(import.meta.dirname, 'state-child.ts')
  const child = spawn(
    'sh',
    ['-c', `${limit} && exec "$@"`, 'sh', process.execPath, ...programArguments(entry), ...args],
    {
      stdio: ['ignore', 'pipe', 'ignore'],
      env: { ...process.env, ...env },
    },
  )
  const lines: unknown[] = []
  let wake = () => {}
  let over = false
  createInterface({ input: child.stdout }).on('line', text => {
    lines.push(JSON.parse(text))
    wake()
  })
  const ended = new Promise<number | NodeJS.Signals | null>(resolve =>
    child.once('close', (code, signal) => {
      over = true
      wake()
      resolve(signal ?? code)
    }),
  )
  const line = async (n: number) => {
    while (lines.length <= n && !over) {
      await new Promise<void>(resolve => {
        wake = resolve
      })
    }
    return lines[n]
  }
  return { process: child, lines, line, ended }
}

function assertStateAt(state: ReplicaState, index: number): void {
  const expected: string[] = []
  for (let row = 0; row < rowCount; row++) {
    const text = rowAt(index, row)
    if (text !== null) expected.push(`${rowKey(row)}=${text}`)
    assert.equal(state.get(rowKey(row)) === undefined ? null : toUtf8(state.get(rowKey(row))!), text)
  }
  const seen = [...state.range('', '\xff')].map(([key, value]) => `${key}=${toUtf8(value)}`)
  assert.deepEqual(seen, expected)
  assert.equal(state.rowCount, expected.length)
}

describe('LMDB state in a process that dies', () => {
  after(() => rmSync(root, { recursive: true }))

  it('has every acknowledged checkpoint intact after kill -9', async () => {
    const directory = join(root, 'killed')
    let acknowledged = 0
    for (const lines of [1, 20]) {
      const child = start(['write', directory])
      await child.line(lines)
      child.process.kill('SIGKILL')
      assert.equal(await child.ended, 'SIGKILL')
      acknowledged = Math.max(acknowledged, ...(child.lines as number[]))
      const store = new LmdbStateStore({ directory, replicasMax: 64 })
      const index = store.open(1).checkpointed!.index
      // The kill may come between the commit and the line that reports it.
      assert.ok(index === acknowledged || index === acknowledged + 1, `${index} after ${acknowledged}`)
      assertStateAt(store.open(1), index)
      acknowledged = index
      await store.close()
      assert.deepEqual(await scrubState({ directory, replicas: [1], replicasMax: 64 }), [
        { replica: 1, failure: null },
      ])
    }
  })

  it("blames no replica when an operator's signal ends the scrub process", async t => {
    const directory = join(root, 'signaled')
    await new LmdbStateStore({ directory, replicasMax: 64 }).close()
    let child: ChildProcess
    const onSpawn = (message: unknown) => (child = (message as { process: ChildProcess }).process)
    subscribe('child_process', onSpawn)
    t.after(() => unsubscribe('child_process', onSpawn))
    const signals: NodeJS.Signals[] = ['SIGHUP', 'SIGUSR2', 'SIGTERM']
    const onFinding = ({ failure }: ScrubFinding) => {
      assert.equal(failure, null)
      for (const signal of signals.splice(0)) child.kill(signal)
    }
    const scrubbing = scrubState({ directory, replicas: Array(20_000).fill(1), replicasMax: 64, onFinding })
    await assert.rejects(scrubbing, /exited with SIGTERM$/)
  })

  it('reopens its file in a process with only 128 GiB of address space', {
    skip: process.platform !== 'linux',
  }, async () => {
    const directory = join(root, 'small-address-space')
    await new LmdbStateStore({ directory, replicasMax: 64 }).close()
    const child = start(['write', directory], {}, `ulimit -v ${128 * 2 ** 20}`)
    const acknowledged = await child.line(1)
    child.process.kill('SIGKILL')
    assert.deepEqual([acknowledged, await child.ended], [2, 'SIGKILL'])
  })

  it('has the old or the new rows after a kill during a snapshot install, and no leftovers', async () => {
    const directory = join(root, 'installing')
    for (const lines of [0, 2]) {
      const child = start(['install', directory])
      await child.line(lines)
      child.process.kill('SIGKILL')
      await child.ended
      const store = new LmdbStateStore({ directory, replicasMax: 64 })
      const target = store.open(2)
      assert.ok(target.checkpointed !== null && target.checkpointed.index % 5 === 0)
      assertStateAt(target, target.checkpointed.index)
      await store.close()
      const found = await scrubState({ directory, replicas: [1, 2], replicasMax: 64 })
      assert.deepEqual(
        found.map(({ failure }) => failure),
        [null, null],
      )
      const { databaseNames, openEnvironment } = await import('../../../src/storage/state/lmdb/lmdb-env.ts')
      const environment = openEnvironment(join(directory, 'state'), 64)
      assert.equal(databaseNames(environment).length, 3)
      await environment.close()
    }
  })

  it('resumes an incoming snapshot from its synced part', async () => {
    const directory = join(root, 'staging')
    const source = new LmdbStateStore({ directory: join(root, 'source'), snapshotPartBytes: 1_500_000 })
    for (let row = 0; row < 400; row++) source.open(1).put(rowKey(row), new Uint8Array(10_000).fill(row))
    await source.open(1).checkpoint(meta(1))
    const snapshot = await source.open(1).takeSnapshot()
    assert.ok(snapshot.manifest.parts.length >= 3)
    const first = new LmdbStateStore({ directory })
    const staged = first.open(9).stage(snapshot.manifest)
    for (let i = 0; i < 3; i++) {
      const { part, position, length } = staged.next()!
      staged.write(part, position, snapshot.read(part, position, length))
    }
    const bytes = staged.bytesStaged
    await first.close()
    const second = new LmdbStateStore({ directory })
    const resumed = second.open(9).stage(snapshot.manifest)
    assert.equal(resumed.bytesStaged, bytes)
    for (let next = resumed.next(); next !== null; next = resumed.next())
      resumed.write(next.part, next.position, snapshot.read(next.part, next.position, next.length))
    await resumed.verify()
    await resumed.install()
    assert.equal(second.open(9).rowCount, 400)
    assert.equal(second.open(9).get(rowKey(399))![0], 399 & 255)
    await second.close()
    await source.close()
  })
})

describe('LMDB state on a disk that fails a write or a sync', () => {
  let library: string | null = null
  const directory = mkdtempSync(join(tmpdir(), 'state-refused-'))
  before(() => {
    const code = join(directory, 'fail.c')
    writeFileSync(
      code,
      `#include <errno.h>
       #include <fcntl.h>
       #include <stdlib.h>
       #include <unistd.h>
       #include <sys/syscall.h>
       #include <sys/uio.h>
       static int takes(const char *name) {
         const char *flag = getenv(name);
         return flag && unlink(flag) == 0;
       }
       int fdatasync(int fd) {
         if (takes("FAIL_SYNC_FLAG")) { errno = EIO; return -1; }
         return syscall(SYS_fdatasync, fd);
       }
       ssize_t writev(int fd, const struct iovec *parts, int count) {
         return syscall(SYS_writev, fd, parts, count > 1 && takes("SHORT_WRITE_FLAG") ? 1 : count);
       }
       ssize_t pwrite64(int fd, const void *bytes, size_t length, off_t at) {
         // LMDB writes only its meta page with O_DSYNC.
         int isMeta = fcntl(fd, F_GETFL) & O_DSYNC;
         if (isMeta && takes("FULL_META_FLAG")) { errno = ENOSPC; return -1; }
         return syscall(SYS_pwrite64, fd, bytes, isMeta && takes("SHORT_META_FLAG") ? 1 : length, at);
       }
       ssize_t pwrite(int fd, const void *bytes, size_t length, off_t at) {
         return pwrite64(fd, bytes, length, at);
       }`,
    )
    try {
      execFileSync('gcc', ['-shared', '-fPIC', '-o', join(directory, 'fail.so'), code], { stdio: 'ignore' })
      library = join(directory, 'fail.so')
    } catch {
      library = null
    }
  })
  after(() => rmSync(directory, { recursive: true }))

  const finalFailures = [
    ['a failed sync', 'FAIL_SYNC_FLAG', 'done'],
    // LMDB then rejects every read, which must not look like corruption.
    ['a short write of the meta page', 'SHORT_META_FLAG', 'STORAGE_FAILED'],
    ['a lack of space for the meta page', 'FULL_META_FLAG', 'STORAGE_FAILED'],
  ] as const
  for (const [name, variable, storedRead] of finalFailures)
    it(`treats ${name} as final, even if the disk recovers`, async t => {
      if (library === null) return t.skip('no C compiler here')
      const data = join(directory, variable)
      const flag = join(directory, 'flag')
      const child = start(['fail', data, flag], { LD_PRELOAD: library, [variable]: flag })
      assert.equal(await child.ended, 0)
      assert.deepEqual(child.lines, [
        'first: done',
        'failing: STORAGE_FAILED',
        'same replica: STORAGE_FAILED',
        'other replica: STORAGE_FAILED',
        'snapshot: STORAGE_FAILED',
        'destroy: STORAGE_FAILED',
        'reads: 2',
        `stored row: ${storedRead}`,
        'failure: true',
      ])
      const store = new LmdbStateStore({ directory: data, replicasMax: 64 })
      assert.equal(store.open(1).checkpointed?.index, 1)
      assert.equal(toUtf8(store.open(1).get('a')!), '1')
      await store.close()
    })

  it('survives a short write, even if the disk has space again when it is reported', async t => {
    if (library === null) return t.skip('no C compiler here')
    const data = join(directory, 'short')
    const flag = join(directory, 'flag')
    const child = start(['fail', data, flag], { LD_PRELOAD: library, SHORT_WRITE_FLAG: flag })
    assert.equal(await child.ended, 0)
    assert.deepEqual(child.lines, [
      'first: done',
      'failing: NO_SPACE',
      'same replica: done',
      'other replica: done',
      'snapshot: done',
      'destroy: done',
      'reads: 2',
      'stored row: done',
      'failure: false',
    ])
    const store = new LmdbStateStore({ directory: data, replicasMax: 64 })
    assert.equal(toUtf8(store.open(1).get('a')!), '2')
    await store.close()
    assert.deepEqual(await scrubState({ directory: data, replicas: [1], replicasMax: 64 }), [
      { replica: 1, failure: null },
    ])
  })

  it('survives a short write at a limit that the free space does not show', {
    skip: process.platform !== 'linux',
  }, async () => {
    const data = join(directory, 'limited')
    // In blocks of 512 bytes. A limit inside a page shortens a write instead of rejecting it.
    const child = start(['grow', data], {}, 'ulimit -f 4097')
    assert.equal(await child.ended, 0)
    assert.deepEqual(child.lines, ['growing: NO_SPACE', 'emptied: done'])
  })
})

describe('LMDB state in a corrupt file', () => {
  const directory = mkdtempSync(join(tmpdir(), 'state-damaged-'))
  const rows = 2_000
  let clean: Buffer
  before(async () => {
    const store = new LmdbStateStore({ directory: join(directory, 'clean'), replicasMax: 64 })
    for (const replica of [1, 2]) {
      const state = store.open(replica)
      for (let row = 0; row < rows; row++) state.put(rowKey(row), fromUtf8(fixedValue(row)))
      await state.checkpoint(meta(1))
    }
    await store.close()
    clean = readFileSync(join(directory, 'clean', 'state', 'data.mdb'))
  })
  after(() => rmSync(directory, { recursive: true }))

  const damagedCopy = (name: string, bits: readonly number[]) => {
    const copy = join(directory, name)
    cpSync(join(directory, 'clean'), copy, { recursive: true })
    const bytes = Buffer.from(clean)
    for (const bit of bits) bytes[bit >>> 3]! ^= 1 << (bit & 7)
    writeFileSync(join(copy, 'state', 'data.mdb'), bytes)
    return copy
  }

  it('names the replica and the row when a bit of a value or a key is flipped', async () => {
    for (const needle of ['value 777 ', 'row-0777', 'row-1200']) {
      // Corrupts every copy of the row that LMDB may have: in both replicas and in freed pages.
      const bits: number[] = []
      for (let at = clean.indexOf(needle); at >= 0; at = clean.indexOf(needle, at + 1)) bits.push(at * 8 + 35)
      const store = new LmdbStateStore({ directory: damagedCopy(`named ${needle}`, bits), replicasMax: 64 })
      const errors: string[] = []
      let values = 0
      for (let row = 0; row < rows; row++) {
        try {
          // A header-only read is checked like any read.
          const value = store.open(1).get(rowKey(row), row % 2 === 1)
          if (value === undefined) continue
          assert.equal(toUtf8(value), fixedValue(row))
          values++
        } catch (error) {
          assert.ok(isError(error, 'CORRUPT'), String(error))
          errors.push(error.message)
        }
      }
      assert.ok(values >= rows - 2 && values < rows)
      assert.throws(
        () => [...store.open(1).range('', '\xff')],
        error => isError(error, 'CORRUPT') && /replica 1's state: row "/.test(error.message),
      )
      if (needle.startsWith('value'))
        assert.match(errors.join(), /^corrupt data in replica 1's state: row "row-0777"$/)
      await assert.rejects(store.open(1).takeSnapshot(), error => isError(error, 'CORRUPT'))
      // The replica is destroyed, while the other replica and the environment keep working.
      await store.destroy(1)
      assert.deepEqual(store.replicas(), [2])
      store.open(3).put('new', fromUtf8('row'))
      await store.open(3).checkpoint(meta(1))
      await store.close()
      const again = new LmdbStateStore({ directory: join(directory, `named ${needle}`), replicasMax: 64 })
      assert.deepEqual(again.replicas(), [2, 3])
      await again.close()
    }
  })

  it('never returns a wrong value, whichever bits are flipped, and a scrub finds what reads do not', async () => {
    const random = new Prng(20)
    for (let round = 0; round < 4; round++) {
      // LMDB's two meta pages locate all others and have their own checks. This test targets the other pages.
      const bits = Array.from(
        { length: 12 },
        () => 2 * 4096 * 8 + random.below((clean.length - 2 * 4096) * 8),
      )
      const copy = damagedCopy(`random ${round}`, bits)
      const child = start(['read', copy, String(rows)])
      const code = await child.ended
      const seen = child.lines[0] as { wrong: string[]; corrupt: number; missing: number } | undefined
      if (seen === undefined) {
        // A crash of the reader is not a wrong result, but it is the reason that the scrub runs in its own process.
        assert.notEqual(code, 0)
        continue
      }
      assert.deepEqual(seen.wrong, [])
      const found = await scrubState({ directory: copy, replicas: [1, 2], replicasMax: 64 })
      const failure = found.find(({ replica }) => replica === 1)!.failure
      if (seen.missing > 0 || seen.corrupt > 0) assert.notEqual(failure, null)
    }
  })
})

describe('corrupt record files', () => {
  const directory = mkdtempSync(join(tmpdir(), 'records-damaged-'))
  after(() => rmSync(directory, { recursive: true }))
  const id = { stream: 3, partition: 0 }
  const partitionsOf = (state: ReplicaState) => {
    const keyspace = new Keyspace(state)
    keyspace.startEntry(7, 1_000, 1)
    return keyspace.partitions
  }

  it('are detected by a scrub and by readers and never served, while the rest stays readable', async () => {
    const store = new LmdbStateStore({ directory, replicasMax: 8, streamSegmentBytes: 2_000 })
    for (const replica of [1, 2]) {
      const state = store.open(replica)
      for (let at = 0; at < 40; at += 4) {
        const records = [0, 1, 2, 3].map(i =>
          encodeRecord({
            value: fromUtf8(`record ${at + i} ${'.'.repeat(80)}`),
            key: null,
            headers: [],
            type: 0,
          }),
        )
        partitionsOf(state).append(id, fromUtf8('s/0'), [pack(records)])
        await state.checkpoint(meta(at + 1))
      }
    }
    await store.close()
    const baseDir = join(directory, 'streams', '1', '1', '3', '0-7')
    const files = readdirSync(baseDir).filter(name => name.endsWith('.store'))
    assert.ok(files.length >= 3)
    const path = join(baseDir, files[1]!)
    const bytes = readFileSync(path)
    bytes[bytes.indexOf(`record ${Number(files[1]!.slice(0, 20)) + 2} `) + 10]! ^= 4
    writeFileSync(path, bytes)

    const findings = await scrubState({ directory, replicas: [1, 2], replicasMax: 8 })
    assert.deepEqual(
      findings.map(({ replica, failure }) => [replica, failure === null]),
      [
        [1, false],
        [2, true],
      ],
    )
    assert.match(findings[0]!.failure!, new RegExp(`${files[1]!}: invalid length or checksum`))
    const again = new LmdbStateStore({ directory, replicasMax: 8, streamSegmentBytes: 2_000 })
    const partitions = partitionsOf(again.open(1))
    let corrupt = 0
    for (let offset = 0; offset < 40; offset++) {
      try {
        const [retained] = partitions.read(id, offset, 1, 1).records
        assert.match(toUtf8(decodeStored(retained!).value), new RegExp(`^record ${offset} `))
      } catch (error) {
        assert.ok(isError(error, 'CORRUPT'), String(error))
        corrupt++
      }
    }
    assert.equal(corrupt, 1)
    await again.close()
  })
})

describe('a page that crashes the process that reads it', () => {
  const directory = mkdtempSync(join(tmpdir(), 'state-page-'))
  after(() => rmSync(directory, { recursive: true }))
  const file = join(directory, 'state', 'data.mdb')

  it('is detected at the next start, before it is read again', async () => {
    const store = new LmdbStateStore({ directory, replicasMax: 64 })
    for (const id of [1, 2]) {
      store.open(id).put('row', fromUtf8(`value of replica ${id}`))
      await store.open(id).checkpoint(meta(1))
    }
    await store.close()
    assert.deepEqual(await examineCrash(directory), [], 'nobody was reading')

    const bytes = readFileSync(file)
    for (
      let at = bytes.indexOf('value of replica 1');
      at >= 0;
      at = bytes.indexOf('value of replica 1', at + 1)
    )
      bytes[at]! ^= 1
    writeFileSync(file, bytes)
    new ReadMarks(join(directory, 'state'), 0).set(1)
    const found = await examineCrash(directory)
    assert.deepEqual(
      found.map(({ replica }) => replica),
      [1],
    )
    const again = new LmdbStateStore({ directory, replicasMax: 64, lost: [1] })
    assert.throws(() => again.open(1).get('row'), { code: 'CORRUPT' })
    assert.equal(toUtf8(again.open(2).get('row')!), 'value of replica 2')
    await again.close()
  })

  it('prevents the start if all replicas need it', async () => {
    truncateSync(file, 2 * 4096)
    const child = start(['read', directory, '1'])
    assert.notEqual(await child.ended, 0)
    assert.equal(readMarks(join(directory, 'state')).isShared, true)
    await assert.rejects(examineCrash(directory), { code: 'DATA_DIR' })
  })
})
